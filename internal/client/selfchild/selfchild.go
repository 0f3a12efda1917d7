// Package selfchild runs a function in a child process of this program. It is for data that chooses how much memory it
// needs, such as by the window of its compression: only the child dies of that.
package selfchild

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// Memory is the limit of a child. It has room for zstd's largest usual window of 128 MiB.
const Memory = 256 << 20

// ErrMemory means that a child needs more than [Memory].
var ErrMemory = errors.New("out of memory")

// failed is the exit code of a child whose function has returned an error. Go uses 2 for a crash.
const failed = 1

// A Child is a function that runs in its own process.
type Child struct {
	// Name is the first argument with which this program is the child.
	Name string
	// Func reads the file, and may use the standard input and output.
	Func func(arg string, file *os.File) error
}

// Main does not return if this process is the child. Call it in an init function. A child is no subcommand of the
// agent, so that each program with its package can start it.
func (c Child) Main() {
	if len(os.Args) != 2 || os.Args[0] != c.Name {
		return
	}
	err := limitMemory()
	if err == nil {
		err = c.Func(os.Args[1], os.NewFile(3, "input"))
	}
	if err != nil {
		fmt.Fprintf(os.Stderr, "%.500s", err)
		os.Exit(failed)
	}
	os.Exit(0)
}

// Run starts the child, and waits for its end. The error has the text of the function's, or is [ErrMemory], or wraps an
// [exec.ExitError].
func (c Child) Run(ctx context.Context, arg string, file *os.File, stdin io.Reader, stdout io.Writer) error {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, "/proc/self/exe", arg)
	cmd.Args[0], cmd.Env = c.Name, []string{"PATH=" + os.Getenv("PATH"), "GOMAXPROCS=2", "GOTRACEBACK=none"}
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = stdin, stdout, &stderr, []*os.File{file}
	cmd.SysProcAttr, cmd.WaitDelay = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}, time.Minute
	runtime.LockOSThread() // the child gets the signal when this thread ends
	defer runtime.UnlockOSThread()
	switch err := cmd.Run(); {
	case err == nil:
		return nil
	case cmd.ProcessState.ExitCode() == failed:
		return errors.New(cmp.Or(stderr.String(), err.Error()))
	case strings.Contains(stderr.String(), "memory"), strings.HasPrefix(stderr.String(), "SIGSEGV"):
		// Go's garbage collector does not check all of its own allocations. Any other nil pointer is a panic.
		return ErrMemory
	default:
		return fmt.Errorf("%s: %w %.200s", c.Name, err, &stderr)
	}
}

// limitMemory also applies to the programs that the child starts.
func limitMemory() error {
	self, err := procfs.Self()
	if err != nil {
		return err
	}
	status, err := self.NewStatus()
	if err != nil {
		return err
	}
	debug.SetMemoryLimit(Memory * 3 / 4)
	most := status.VmData + Memory // Go has taken address space that it never touches
	// The agent's cgroup can have a lower limit. The kernel must then end this process, and not the agent.
	return errors.Join(os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0),
		unix.Setrlimit(unix.RLIMIT_DATA, &unix.Rlimit{Cur: most, Max: most}))
}
