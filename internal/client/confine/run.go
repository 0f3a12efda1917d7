package confine

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"

	"golang.org/x/sys/unix"
)

// A Task describes a program that does one piece of work, and ends.
type Task struct {
	User  uint32
	Files []File
	// Limits has the values of resources such as RLIMIT_CPU.
	Limits   map[int]uint64
	Niceness int
}

// Run runs a command to its end. The limits apply from its first instruction. It dies with this process, and before it
// if their cgroup is out of memory.
func Run(cmd *exec.Cmd, t Task) error {
	proc, err := os.OpenRoot("/proc") // the thread loses that directory
	if err != nil {
		return err
	}
	defer proc.Close()
	cmd.SysProcAttr = isolated(t.User)
	// Go cannot set the limits of a child before the program starts. But a traced program stops at its start.
	cmd.SysProcAttr.Ptrace, cmd.SysProcAttr.Pdeathsig = true, syscall.SIGKILL
	return onOwnThread(func() error {
		_ = unix.Setpriority(unix.PRIO_PROCESS, 0, t.Niceness) // of the thread; fails if that is even nicer
		err := start(cmd, t.Files, func(pid int) error {
			if err := awaitStop(pid); err != nil {
				return err
			}
			err := proc.WriteFile(fmt.Sprint(pid, "/oom_score_adj"), []byte("1000"), 0)
			if err := errors.Join(err, limit(pid, t.User, t.Limits)); err != nil {
				return err
			}
			return unix.PtraceDetach(pid)
		})
		if err != nil {
			return err
		}
		return cmd.Wait() // the end of the thread would kill the program
	})
}

// awaitStop waits until a traced child has stopped or ended. It leaves the exit code to [exec.Cmd.Wait].
func awaitStop(pid int) error {
	for {
		err := unix.Waitid(unix.P_PID, pid, &unix.Siginfo{}, unix.WSTOPPED|unix.WEXITED|unix.WNOWAIT, nil)
		if !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}
