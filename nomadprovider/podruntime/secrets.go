package podruntime

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
)

// A specification with a container's environment has the values of Secrets. This file keeps all copies off the disk.

// keepInMemory replaces the container's specification by a link to a file in memory.
func (c *call) keepInMemory(file string) error {
	spec := filepath.Join(c.bundle, specFile)
	if err := errors.Join(os.Remove(spec), os.Symlink(file, spec)); err != nil {
		return err
	}
	return c.isolation.keepStateInMemory()
}

const (
	memoryState = podfiles.Root + "/.runsc"
	// stateLink is a link in the bundle to the container's state directory, if that is not the one of Docker.
	stateLink = "pod-state"
)

// findState applies the choice of [inGVisor.keepStateInMemory] to the arguments.
func (c *call) findState() {
	if dir, err := os.Readlink(filepath.Join(filepath.Dir(c.log), stateLink)); err == nil {
		c.replacePath(&c.root, dir)
	}
}

// inMemory reports whether a directory is on a tmpfs, or will be after its creation.
func inMemory(dir string) bool {
	var st unix.Statfs_t
	for errors.Is(unix.Statfs(dir, &st), unix.ENOENT) && dir != filepath.Dir(dir) {
		dir = filepath.Dir(dir)
	}
	return st.Type == unix.TMPFS_MAGIC
}

// passInMemory gives runc the specification of a command in a file without a name. containerd's own file is in /tmp.
func (c *call) passInMemory(process object) error {
	f, err := inMemoryFile(process)
	if err != nil {
		return err
	}
	fd, err := unix.Dup(int(f.Fd())) // runc inherits the copy, and does not pass it on
	c.replacePath(&c.process, "/proc/self/fd/"+strconv.Itoa(fd))
	return errors.Join(err, f.Close())
}

func inMemoryFile(o object) (*os.File, error) {
	fd, err := unix.MemfdCreate("process", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("create a file in memory: %w", err)
	}
	return os.NewFile(uintptr(fd), "process"), o.write("/proc/self/fd/" + strconv.Itoa(fd))
}
