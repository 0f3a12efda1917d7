package pidhold

import (
	"errors"
	"fmt"
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// zombieName is what ps shows, with "<defunct>".
const zombieName = "nomad-pid-hold\x00"

// cloneArgs is struct clone_args of Linux 5.5.
type cloneArgs struct {
	flags, pidFD, childTID, parentTID, exitSignal, stack, stackSize, tls, setTID, setTIDSize uint64
}

// inUse reports whether a process or a thread has an ID.
func inUse(pid int) bool { return !errors.Is(unix.Kill(pid, 0), unix.ESRCH) }

// hold creates a zombie with an ID. It returns false if the ID is in use.
func hold(pid int) (bool, error) {
	number := new(int32(pid))
	var pinner runtime.Pinner // args has the address only as a number
	pinner.Pin(number)
	defer pinner.Unpin()
	// The child has no exit signal, so a wait for any child does not see it.
	args := &cloneArgs{flags: unix.CLONE_VFORK | unix.CLONE_FILES, setTIDSize: 1}
	args.setTID = uint64(uintptr(unsafe.Pointer(number)))
	switch errno := forkAndExit(args); errno {
	case 0:
		return true, nil
	case unix.EEXIST, unix.EINVAL: // the ID is that of a session or a group, or above a pid_max that was lowered
		return false, nil
	default:
		return false, fmt.Errorf("create a process with the ID %d: %w", pid, errno)
	}
}

// forkAndExit calls clone3(2). The child has a copy of the memory, but only this thread. So it must not enter Go's
// scheduler, as a check of the stack could.
//
//go:nosplit
//go:norace
func forkAndExit(args *cloneArgs) syscall.Errno {
	child, _, errno := syscall.RawSyscall(unix.SYS_CLONE3, uintptr(unsafe.Pointer(args)), unsafe.Sizeof(*args), 0)
	if errno == 0 && child == 0 {
		name := unsafe.StringData(zombieName)
		_, _, _ = syscall.RawSyscall(unix.SYS_PRCTL, unix.PR_SET_NAME, uintptr(unsafe.Pointer(name)), 0)
		_, _, _ = syscall.RawSyscall(unix.SYS_EXIT_GROUP, 0, 0, 0)
	}
	return errno
}

// release frees the ID of a zombie.
func release(pid int) {
	for {
		if _, err := unix.Wait4(pid, nil, unix.WALL, nil); !errors.Is(err, unix.EINTR) {
			return
		}
	}
}
