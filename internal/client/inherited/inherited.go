// Package inherited keeps the descriptors that a parent has leaked from the programs that we confine. A directory's
// descriptor leads out of any root directory. Nomad leaks one for /sys/fs/cgroup if it contains a runc before 1.1.12
// (CVE-2024-21626).
package inherited

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"strconv"

	"golang.org/x/sys/unix"
)

// descriptors lists those of a process, without the standard streams.
func descriptors(process string) (fds []int, err error) {
	entries, err := os.ReadDir("/proc/" + process + "/fd")
	for _, e := range entries {
		if fd, _ := strconv.Atoi(e.Name()); fd > 2 {
			fds = append(fds, fd)
		}
	}
	return fds, err
}

// KeepFromChildren marks all descriptors of this process, so that a child gets only those that its command names.
func KeepFromChildren() error {
	fds, err := descriptors("self")
	for _, fd := range fds {
		unix.CloseOnExec(fd)
	}
	return err
}

// CloseDirectories makes another process close its descriptors of directories. The process must not use them, and must
// be waiting in a system call. A process without such a descriptor is not touched.
func CloseDirectories(pid int) error {
	fds, err := descriptors(strconv.Itoa(pid))
	for _, fd := range fds {
		path := fmt.Sprintf("/proc/%d/fd/%d", pid, fd)
		if info, gone := os.Stat(path); gone != nil || !info.IsDir() {
			continue
		}
		name, _ := os.Readlink(path) // only for the message
		if err := closeIn(pid, fd); err != nil {
			return fmt.Errorf("close its descriptor of %s with ptrace: %w", name, err)
		}
		if now, _ := os.Readlink(path); now == name {
			return fmt.Errorf("its descriptor of %s stays open", name)
		}
	}
	return err
}

// closeIn turns the next system call of a process into close, and then lets the process repeat its own.
func closeIn(pid, fd int) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // the tracer is a thread
		defer runtime.UnlockOSThread()
		// If we end in between, the process must not go on with our registers.
		if err := ptrace(unix.PTRACE_SEIZE, pid, 0, unix.PTRACE_O_TRACESYSGOOD|unix.PTRACE_O_EXITKILL); err != nil {
			done <- err
			return
		}
		done <- errors.Join(tracee(pid).close(fd), unix.PtraceDetach(pid))
	}()
	return <-done
}

func ptrace(request, pid int, address, data uintptr) error {
	if _, _, errno := unix.Syscall6(unix.SYS_PTRACE, uintptr(request), uintptr(pid), address, data, 0, 0); errno != 0 {
		return errno
	}
	return nil
}

// A tracee is a process that this thread has seized.
type tracee int

func (t tracee) close(fd int) error {
	var own unix.PtraceRegs
	if err := unix.PtraceInterrupt(int(t)); err != nil {
		return err
	}
	if err := t.awaitCall(); err != nil {
		return err
	}
	if err := unix.PtraceGetRegs(int(t), &own); err != nil {
		return err
	}
	if err := t.replaceCall(own, fd); err != nil {
		return err
	}
	if err := unix.PtraceSyscall(int(t), 0); err != nil {
		return err
	}
	if err := t.awaitCall(); err != nil {
		return err
	}
	return t.repeatCall(own)
}

// awaitCall returns when the process stops at the begin or the end of a system call. It passes signals on.
func (t tracee) awaitCall() error {
	for {
		var status unix.WaitStatus
		_, err := unix.Wait4(int(t), &status, unix.WALL, nil)
		signal := status.StopSignal()
		switch {
		case errors.Is(err, unix.EINTR):
			continue
		case err != nil:
			return err
		case !status.Stopped():
			return unix.ESRCH
		case signal == unix.SIGTRAP|0x80:
			return nil
		case status>>16 == unix.PTRACE_EVENT_STOP:
			signal = 0
		}
		if err := unix.PtraceSyscall(int(t), int(signal)); err != nil {
			return err
		}
	}
}
