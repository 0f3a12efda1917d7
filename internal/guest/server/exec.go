package server

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/guest/quickfile"
)

const (
	// outputDelay is how long the children of a command that has ended can add to its output, as with Docker.
	outputDelay = 2 * time.Second
	// maxPipe is the most that a pipe holds by default (fs.pipe-max-size).
	maxPipe = 1 << 20
	// shellTimeout is how long a command with a terminal may outlive its stream. A shell can ignore the first signal.
	shellTimeout = time.Second
)

// exec runs a command, and returns its exit code after its output. It returns at once if the stream is canceled.
func (t *stream) exec(r guestapi.Request) (uint8, error) {
	if len(r.Argv) == 0 {
		return 0, errors.New("the command is empty")
	}
	env := environment(r)
	program, err := lookPath(string(r.Argv[0]), env)
	if err != nil {
		return 0, err
	}
	files, err := t.openFiles(r)
	if err != nil {
		return 0, err
	}
	process, err := os.StartProcess(program, texts(r.Argv), &os.ProcAttr{
		Dir: "/", Env: env, Files: files.child[:], Sys: &syscall.SysProcAttr{Setsid: true, Setctty: r.Terminal},
	})
	closeAll(files.child[:]...)
	if err != nil {
		closeAll(files.in, files.out, files.errOut)
		return 0, fmt.Errorf("exec: %q: %w", r.Argv[0], errors.Unwrap(err))
	}
	return t.attend(process, files, r)
}

// attend copies the streams of a child, and returns its exit code after its output.
func (t *stream) attend(process *os.Process, files files, r guestapi.Request) (uint8, error) {
	if r.Input {
		go func() {
			if t.copyInput(quickfile.File{File: files.in}) == nil && !r.Terminal { // a terminal has no end of input
				files.in.Close()
			}
		}()
	}
	var copying sync.WaitGroup
	copying.Go(func() { t.copyOutput(guestapi.KindStdout, files.out) })
	if files.errOut != nil {
		copying.Go(func() { t.copyOutput(guestapi.KindStderr, files.errOut) })
	}
	exited, done := make(chan struct{}), make(chan uint8, 1)
	go func() {
		code := wait(process)
		close(exited)
		for _, f := range []*os.File{files.out, files.errOut} {
			_ = f.SetReadDeadline(time.Now().Add(outputDelay)) // fails for a nil or closed file
		}
		copying.Wait()
		closeAll(files.in, files.out, files.errOut)
		done <- code
	}()
	select {
	case code := <-done:
		return code, nil
	case <-t.ctx.Done():
		hangUp(process, exited, r)
		closeAll(files.in)
		return 0, t.ctx.Err()
	}
}

// hangUp signals a command for which nobody waits. If it survives that, it runs on, and its output is discarded.
func hangUp(process *os.Process, exited <-chan struct{}, r guestapi.Request) {
	select {
	case <-exited:
		return
	default:
	}
	// These fail if the command has just ended.
	_ = syscall.Kill(-process.Pid, syscall.Signal(r.Signal))
	if r.Terminal {
		time.AfterFunc(shellTimeout, func() { _ = process.Kill() })
	}
}

// wait returns the exit code of a process, as a shell does.
func wait(process *os.Process) uint8 {
	state, err := process.Wait()
	if err != nil {
		return 255
	}
	status := state.Sys().(syscall.WaitStatus)
	if status.Signaled() {
		return 128 + uint8(status.Signal())
	}
	return uint8(status.ExitStatus())
}

// copyOutput sends what a command writes, until the end of the file or its deadline. The deadline can pass while the
// agent has no room, so what is in the pipe by then is still sent.
func (t *stream) copyOutput(kind guestapi.Kind, from *os.File) {
	buf := make([]byte, guestapi.MaxPayload)
	var err error
	for n := 0; err == nil; t.sendOutput(kind, buf[:n]) {
		n, err = quickfile.File{File: from}.Read(buf)
	}
	raw, rawErr := from.SyscallConn()
	if !errors.Is(err, os.ErrDeadlineExceeded) || rawErr != nil {
		return
	}
	for left := maxPipe; left > 0; {
		n := 0
		_ = raw.Control(func(fd uintptr) { n, _ = syscall.Read(int(fd), buf) }) // it does not block
		if n <= 0 {
			return
		}
		left -= n
		t.sendOutput(kind, buf[:n])
	}
}

// files are the standard streams of a command. All can be nil.
type files struct {
	child [3]*os.File
	// in, out and errOut are the other ends.
	in, out, errOut *os.File
}

func (t *stream) openFiles(r guestapi.Request) (f files, err error) {
	if r.Terminal {
		master, slave, err := openTerminal()
		if err != nil {
			return f, fmt.Errorf("open a terminal in the guest: %w", err)
		}
		t.followSize(master)
		return files{child: [3]*os.File{slave, slave, slave}, in: master, out: master}, nil
	}
	var errs [3]error
	if r.Input {
		f.child[0], f.in, errs[0] = os.Pipe()
	} else {
		f.child[0], errs[0] = os.Open(os.DevNull)
	}
	f.out, f.child[1], errs[1] = os.Pipe()
	f.errOut, f.child[2], errs[2] = os.Pipe()
	// Larger pipes mean fewer switches between the command and this program. They also work without that.
	for _, pipe := range []*os.File{f.in, f.out} {
		_ = control(pipe, func(fd int) error {
			_, err := unix.FcntlInt(uintptr(fd), unix.F_SETPIPE_SZ, guestapi.Window)
			return err
		})
	}
	if err = errors.Join(errs[:]...); err != nil {
		closeAll(append(f.child[:], f.in, f.out, f.errOut)...)
	}
	return f, err
}

func closeAll(files ...*os.File) {
	for _, f := range files {
		_ = f.Close() // fails for a nil or closed file
	}
}

func texts(list [][]byte) (out []string) {
	for _, text := range list {
		out = append(out, string(text))
	}
	return out
}

// environment returns a command's variables, with the defaults of a container runtime.
func environment(r guestapi.Request) []string {
	env := texts(r.Env)
	if env == nil { // the TERM of the boot is that of the console
		env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "TERM=") })
	}
	defaults := []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root"}
	if r.Terminal {
		defaults = append(defaults, "TERM=xterm")
	}
	for _, d := range defaults {
		name, _, _ := strings.Cut(d, "=")
		if _, set := lookUp(env, name); !set {
			env = append(env, d)
		}
	}
	return env
}

func lookUp(env []string, name string) (value string, set bool) {
	for _, v := range env {
		if value, set = strings.CutPrefix(v, name+"="); set {
			return value, true
		}
	}
	return "", false
}

// lookPath finds a program in the command's PATH. The package os/exec would use our own.
func lookPath(name string, env []string) (string, error) {
	if strings.Contains(name, "/") {
		return name, nil
	}
	path, _ := lookUp(env, "PATH")
	for _, dir := range filepath.SplitList(path) {
		file := filepath.Join("/", dir, name)
		if info, err := os.Stat(file); err == nil && info.Mode().IsRegular() && info.Mode()&0o111 != 0 {
			return file, nil
		}
	}
	return "", fmt.Errorf("exec: %q: executable file not found in $PATH", name)
}
