package volumetar

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/dirwalk"
)

// A tree is the directory that [Unpack] fills. It remembers the directories on the way to the latest entry. It reaches
// each by one name from its parent, and never through a symbolic link.
type tree struct {
	levels []*level
	dirs   dirwalk.Stack
}

// A level is one of those directories.
type level struct {
	name string
	// fd is valid in the first level and in the last.
	fd int
	// modified is set again when the directory is left, because each new entry changes it.
	modified unix.Timespec
	// hasACL is true if new entries inherit an ACL.
	hasACL bool
}

func openTree(dir string) (*tree, error) {
	t := &tree{}
	if err := removeACLs(dir + "/."); err != nil {
		return nil, err
	}
	return t, t.push(unix.AT_FDCWD, dir+"/.")
}

func (t *tree) top() int     { return t.levels[0].fd }
func (t *tree) last() *level { return t.levels[len(t.levels)-1] }

func (t *tree) push(parent int, name string) error {
	fd, err := unix.Openat(parent, name, openDir|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return errors.Join(err, unix.Close(fd))
	}
	size, _ := unix.Fgetxattr(fd, defaultACL, nil) // -1 if there is none
	if err := t.dirs.Push(fd); err != nil {
		return err
	}
	t.levels = append(t.levels, &level{name: strings.Clone(name), fd: fd, modified: st.Mtim, hasACL: size > 0})
	return nil
}

// enter opens a directory, and creates what is missing of its path.
func (t *tree) enter(names []string) (*level, error) {
	keep := 1
	for ; keep < len(t.levels) && len(names) > 0 && t.levels[keep].name == names[0]; keep++ {
		names = names[1:]
	}
	for len(t.levels) > keep {
		l := t.last()
		t.levels = t.levels[:len(t.levels)-1]
		if err := cmp.Or(l.touch(".", l.modified), t.dirs.Pop()); err != nil {
			return nil, err
		}
		t.last().fd = t.dirs.FD()
	}
	for _, name := range names {
		in := t.last()
		err := unix.Mkdirat(in.fd, name, 0o755)
		if err == nil && in.hasACL {
			err = removeACLs(in.path(name))
		}
		if err == nil || errors.Is(err, unix.EEXIST) {
			err = t.push(in.fd, name)
		}
		if err != nil {
			return nil, err
		}
	}
	return t.last(), nil
}

// finish sets the times of the open directories.
func (t *tree) finish() error {
	top, err := t.enter(nil)
	if err != nil {
		return err
	}
	return top.touch(".", top.modified)
}

func (t *tree) close() { t.dirs.Close() }

// link creates a hard link to an earlier entry.
func (t *tree) link(in *level, name string, target []string) error {
	dir, base := path.Split("./" + path.Join(target...))
	parent, err := unix.Openat2(t.top(), dir, &unix.OpenHow{
		Flags: openDir, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS,
	})
	if err == nil {
		defer unix.Close(parent)
		err = in.create(name, func() error { return unix.Linkat(parent, base, in.fd, name, 0) })
	}
	if err != nil {
		return fmt.Errorf("link to %.200q: %w", dir+base, err)
	}
	return nil
}

// create calls a function that creates an entry. As in tar, that replaces an earlier one, unless it is a directory.
func (l *level) create(name string, f func() error) error {
	if err := f(); !errors.Is(err, unix.EEXIST) {
		return err
	}
	if err := unix.Unlinkat(l.fd, name, 0); err != nil {
		return err
	}
	return f()
}

func (l *level) path(name string) string { return procPath(l.fd) + "/" + name }

func (l *level) touch(name string, modified unix.Timespec) error {
	return unix.UtimesNanoAt(l.fd, name, []unix.Timespec{{Nsec: unix.UTIME_OMIT}, modified}, unix.AT_SYMLINK_NOFOLLOW)
}

func removeACLs(path string) error {
	for _, name := range []string{accessACL, defaultACL} {
		if err := unix.Lremovexattr(path, name); err != nil && err != unix.ENODATA && err != unix.ENOTSUP {
			return err
		}
	}
	return nil
}
