// Package logfiles preserves the log of one run of a container or VM, and records where it has gaps. Package podlogs
// chooses the path, which ends in N.log. These files belong to it:
//
//	N.log       the newest file. While a container runs, this is a symbolic link to Docker's file
//	N.log.1     the file before the latest rotation
//	.N.kept     a hard link to Docker's file, while N.log is a symbolic link. After a power cut, Nomad removes the
//	            container without a call of the runtime
//	.N.open     a symbolic link to the ID of the machine's boot, until the log is complete and on the disk
//	.N.trimmed  exists if a rotation has deleted a file
//
// The logs of earlier releases have only the first, and those of their VMs also the second.
//
// With Docker's driver "local", the path ends in N.bin instead, and the names above are N.bin.1, .N.bin.kept and so on.
// Such a log has further files:
//
//	.N.bin.origin    a symbolic link to Docker's file, which stays after the container's end
//	N.log, N.log.1   the copy for log agents, in the CRI's format
//	.N.bin.copied    how much the copy has
package logfiles

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/filelock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/fsync"
)

// Log is the path of N.log or N.bin.
type Log string

// OlderExt is what a rotation adds to the name of a file.
const OlderExt = ".1"

func (l Log) hidden(ext string) string {
	dir, name := filepath.Split(string(l))
	return dir + "." + strings.TrimSuffix(name, ".log") + ext
}

// Older returns the path of the file before the latest rotation.
func (l Log) Older() string { return string(l) + OlderExt }

// Kept returns the path of the hard link to Docker's file.
func (l Log) Kept() string { return l.hidden(".kept") }

func (l Log) openMark() string    { return l.hidden(".open") }
func (l Log) trimmedMark() string { return l.hidden(".trimmed") }
func (l Log) temporary() string   { return l.hidden(".new") }

// Engine returns the path of Docker's file, or "" if the log has ended or is that of a VM.
func (l Log) Engine() string {
	engine, _ := os.Readlink(string(l))
	return engine
}

// Attach creates the log of a container. engine is Docker's file. If only the protection fails, the log still works.
func (l Log) Attach(engine string) error {
	if err := os.Symlink(engine, string(l)); err != nil {
		return err
	}
	err := errors.Join(l.MarkOpen(), unlessMissing(l.link(engine, l.Kept())))
	if l.Local() {
		err = errors.Join(err, os.Symlink(engine, l.originMark()))
	}
	return err
}

// Detach ends the log of a container that has exited. It then no longer needs Docker's names for its files.
// Docker can still write, so the log stays open if a [Keeper] will complete it. Without one, a mark that stayed would
// put a notice on each log after the next boot.
func (l Log) Detach() error {
	engine, err := os.Readlink(string(l))
	if err != nil {
		return err
	}
	err = l.Locked(func() error {
		if !exists(l.Kept()) { // an earlier release has begun the log
			if err := linkPair(engine, l.Kept()); err != nil {
				return err
			}
			_ = os.Rename(l.Kept()+OlderExt, l.Older()) // most logs were never rotated
		}
		if err := l.followRotation(engine, l.Kept()); err != nil {
			return err
		}
		return os.Rename(l.Kept(), string(l))
	})
	if err != nil {
		return err
	}
	if l.held() {
		return l.sync()
	}
	return l.Complete()
}

// hold promises that the caller will complete the log, until it closes the file or dies. The lock is on the directory,
// and is independent of that of [Log.Locked].
func (l Log) hold() (*os.File, error) {
	dir, err := os.Open(filepath.Dir(string(l)))
	if err != nil {
		return nil, err
	}
	if err := unix.FcntlFlock(dir.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_RDLCK}); err != nil {
		return nil, errors.Join(os.NewSyscallError("fcntl", err), dir.Close())
	}
	return dir, nil
}

// held reports whether a process has called [Log.hold].
func (l Log) held() bool {
	dir, err := os.Open(filepath.Dir(string(l)))
	if err != nil {
		return false
	}
	defer dir.Close()
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	return unix.FcntlFlock(dir.Fd(), unix.F_OFD_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
}

// Keep moves the hard links on after a rotation by Docker, which can also come after [Log.Detach]. If Docker has
// removed the container without that call, Keep replaces the dangling link.
func (l Log) Keep(engine string) error {
	return unlessMissing(l.Locked(func() error {
		switch {
		case l.Engine() == "":
			return l.followRotation(engine, string(l))
		case exists(filepath.Dir(engine)):
			return l.followRotation(engine, l.Kept())
		}
		return os.Rename(l.Kept(), string(l))
	}))
}

// followRotation links Docker's files, if newest is no longer its newest one.
func (l Log) followRotation(engine, newest string) error {
	was, err := os.Stat(newest)
	if err != nil {
		return err
	}
	if now, err := os.Stat(engine); err != nil || os.SameFile(was, now) {
		return unlessMissing(err)
	}
	next, older := l.temporary(), l.temporary()+OlderExt
	defer func() { _, _ = os.Remove(next), os.Remove(older) }() // usually renamed by then
	if err := linkPair(engine, next); err != nil {
		return unlessMissing(err) // Docker is in the middle of a rotation, whose end calls this again
	}
	// On a full disk, the newest lines matter more than the mark or the older file.
	if !sameFile(older, newest) || exists(l.Older()) && !sameFile(older, l.Older()) {
		_ = l.markTrimmed()
	}
	if os.Rename(older, l.Older()) != nil { // with max-file 1, Docker has no such file
		_ = errors.Join(l.markTrimmed(), os.Remove(l.Older()))
	}
	return os.Rename(next, newest)
}

// hardLink is [os.Link]. A test lets Docker rotate around it.
var hardLink = os.Link

// linkPair links Docker's newest file to name, and the one right before it, if any, to name with [OlderExt]. After a
// rotation between the two steps, the files would be no neighbours, and nothing would show that. So it begins again.
func linkPair(engine, name string) error {
	for {
		_, _ = os.Remove(name), os.Remove(name+OlderExt) // left by a crash, or by the last round
		if err := hardLink(engine, name); err != nil {
			return err
		}
		_ = hardLink(engine+OlderExt, name+OlderExt) // most logs were never rotated
		if removed := !exists(engine) && !exists(engine+OlderExt); removed || sameFile(engine, name) {
			return nil
		}
	}
}

// Rotate moves the newest file of a VM's log aside.
func (l Log) Rotate() error {
	if exists(l.Older()) {
		if err := l.markTrimmed(); err != nil {
			return err
		}
	}
	return os.Rename(string(l), l.Older())
}

func (l Log) markTrimmed() error { return os.WriteFile(l.trimmedMark(), nil, 0o600) }

// Trimmed reports whether the beginning of the log was deleted.
func (l Log) Trimmed() bool { return exists(l.trimmedMark()) }

// MarkOpen records that the page cache can have a part of the log. The mark needs no block of the disk.
func (l Log) MarkOpen() error {
	if err := unlessMissing(os.Remove(l.openMark())); err != nil {
		return err
	}
	return os.Symlink(bootID(), l.openMark())
}

// Complete syncs a log that has ended, and undoes [Log.MarkOpen]. A log that is [Log.Interrupted] stays so.
func (l Log) Complete() error {
	if l.Interrupted() {
		return nil
	}
	if err := l.sync(); err != nil {
		return err
	}
	return unlessMissing(os.Remove(l.openMark()))
}

func (l Log) sync() error {
	return errors.Join(unlessMissing(fsync.Path(l.Older())), fsync.Path(string(l)))
}

// Interrupted reports whether the machine went down while the log was open.
func (l Log) Interrupted() bool {
	boot, err := os.Readlink(l.openMark())
	return err == nil && boot != bootID()
}

func bootID() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // without it, MarkOpen fails
	return strings.TrimSpace(string(id))
}

// Remove deletes all files of the log.
func (l Log) Remove() error {
	return l.Locked(func() error {
		var errs []error
		for _, path := range append(l.CopyFiles(), l.Older(), l.Kept(), l.openMark(), l.trimmedMark(), l.originMark(),
			l.temporary(), l.temporary()+OlderExt, string(l)) {
			errs = append(errs, unlessMissing(os.Remove(path)))
		}
		return errors.Join(errs...)
	})
}

// Locked calls f while no other process changes the links in the log's directory.
func (l Log) Locked(f func() error) error {
	dir, err := os.Open(filepath.Dir(string(l)))
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := filelock.Flock(dir, unix.LOCK_EX); err != nil {
		return err
	}
	return f()
}

// link creates or replaces a hard link.
func (l Log) link(file, name string) error {
	if sameFile(file, name) {
		return nil
	}
	_ = os.Remove(l.temporary()) // left by a crash
	if err := hardLink(file, l.temporary()); err != nil {
		return err
	}
	return os.Rename(l.temporary(), name)
}

func sameFile(a, b string) bool {
	first, err := os.Stat(a)
	second, secondErr := os.Stat(b)
	return err == nil && secondErr == nil && os.SameFile(first, second)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

func unlessMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
