package stdinrelay

import (
	"errors"
	"os"
	"runtime/debug"
	"syscall"

	"golang.org/x/sys/unix"
)

const (
	nobody = 65534
	// maxData is mostly address space that Go never touches.
	maxData    = 256 << 20
	maxThreads = 32
)

// Limit limits the memory and the threads of the process that is about to call [Relay].
func Limit() error {
	debug.SetMaxThreads(maxThreads) // RLIMIT_NPROC would count the pods that run as nobody
	return unix.Setrlimit(unix.RLIMIT_DATA, &unix.Rlimit{Cur: maxData, Max: maxData})
}

// dropPrivileges makes this process nobody's, with a deleted directory as its root.
func dropPrivileges() error {
	root, err := os.MkdirTemp(dir, "root")
	if err != nil {
		return err
	}
	return errors.Join(os.Chdir(root), os.Remove(root), unix.Chroot("."),
		syscall.Setgroups(nil), syscall.Setgid(nobody), syscall.Setuid(nobody))
}
