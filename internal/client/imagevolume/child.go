package imagevolume

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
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

	"github.com/moby/go-archive/chrootarchive"
	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// A layer chooses how much memory it needs: by the window of its compression, and by its names. So a child process
// applies the layers, and only that dies.

const (
	// childName is the first argument with which this program is that child.
	childName = "nomad-kubelet-unpack"
	// childMemory has room for zstd's largest usual window of 128 MiB, or for about a million files in a layer.
	childMemory = 256 << 20
)

// extent is the place of a layer in a file.
type extent struct{ Offset, Size int64 }

// This is no subcommand of the agent, so that each program with a Store can be its own child.
func init() {
	if len(os.Args) != 2 || os.Args[0] != childName {
		return
	}
	if err := runChild(os.Args[1], os.NewFile(3, "layers")); err != nil {
		fmt.Printf("%.500s", err)
		os.Exit(1)
	}
	os.Exit(0)
}

// applyLayers applies the layers in a file to a directory.
func applyLayers(ctx context.Context, dir string, file *os.File, layers []extent) error {
	list, _ := json.Marshal(layers) // the type always marshals
	var problem, crash bytes.Buffer
	cmd := exec.CommandContext(ctx, "/proc/self/exe", dir)
	cmd.Args[0], cmd.Env = childName, []string{"PATH=" + os.Getenv("PATH"), "GOMAXPROCS=2", "GOTRACEBACK=none"}
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = bytes.NewReader(list), &problem, &crash, []*os.File{file}
	cmd.SysProcAttr, cmd.WaitDelay = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}, time.Minute
	runtime.LockOSThread() // the child gets the signal when this thread ends
	defer runtime.UnlockOSThread()
	err := cmd.Run()
	switch {
	case err == nil:
		return nil
	case problem.Len() > 0:
		return errors.New(problem.String())
	case strings.Contains(crash.String(), "memory"), strings.HasPrefix(crash.String(), "SIGSEGV"):
		// Go's garbage collector does not check all of its own allocations. Any other nil pointer is a panic.
		return fmt.Errorf("a layer needs more than the limit of %d MiB of memory: "+
			"compress it with a smaller window, or put fewer files into one layer", childMemory>>20)
	}
	return fmt.Errorf("apply the layers: %w %.200s", err, &crash)
}

func runChild(dir string, file *os.File) error {
	var layers []extent
	if err := cmp.Or(limitMemory(), json.NewDecoder(os.Stdin).Decode(&layers)); err != nil {
		return err
	}
	for _, e := range layers {
		// This changes the root of its thread, so no link in a layer leads outside.
		if _, err := chrootarchive.ApplyLayer(dir, io.NewSectionReader(file, e.Offset, e.Size)); err != nil {
			return err
		}
	}
	return nil
}

// limitMemory also applies to the programs that decompress a layer.
func limitMemory() error {
	self, err := procfs.Self()
	if err != nil {
		return err
	}
	status, err := self.NewStatus()
	if err != nil {
		return err
	}
	debug.SetMemoryLimit(childMemory * 3 / 4)
	most := status.VmData + childMemory // Go has taken address space that it never touches
	// The agent's cgroup can have a lower limit. The kernel must then end this process, and not the agent.
	return errors.Join(os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0),
		unix.Setrlimit(unix.RLIMIT_DATA, &unix.Rlimit{Cur: most, Max: most}))
}
