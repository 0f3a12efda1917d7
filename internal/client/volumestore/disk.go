package volumestore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/filelock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/fsync"
)

const (
	disksDir = ".sized"
	// bytesPerInode is the default of ext4.
	bytesPerInode = 16 << 10
	// groupBytes is the size of a block group. All groups that a file system gains get as many inodes as its first.
	groupBytes = 128 << 20
)

var diskLink = regexp.MustCompile(`^(\.sized/[a-z0-9-]+\.[A-Z0-9]+)/mount/data$`)

// disk is the directory of a sized volume.
type disk string

// image is the file with the file system. No pod can reach it.
func (d disk) image() string      { return filepath.Join(string(d), "ext4") }
func (d disk) mountPoint() string { return filepath.Join(string(d), "mount") }

// data is what pods see. It has no lost+found, for which programs such as initdb refuse a directory.
func (d disk) data() string { return filepath.Join(d.mountPoint(), "data") }

// growthMark exists while the file system may be smaller than the image.
func (d disk) growthMark() string { return filepath.Join(string(d), "growing") }

func (d disk) size() (int64, error) {
	info, err := os.Stat(d.image())
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

// lockedDisk is a disk that no other caller changes.
type lockedDisk struct {
	disk
	lock *os.File
}

// locked runs a change. ctx limits only the wait for the lock: the tools of a file system must not be interrupted.
func (d disk) locked(ctx context.Context, change func(lockedDisk) error) error {
	lock, err := filelock.Exclusive(ctx, filepath.Join(string(d), "lock"))
	if err != nil {
		return err
	}
	defer lock.Close()
	return change(lockedDisk{d, lock})
}

// run runs a tool. The tool keeps the lock if this process dies.
func (d lockedDisk) run(tool string, args ...string) (string, error) {
	path, err := exec.LookPath(tool)
	if err != nil {
		if path, err = exec.LookPath("/sbin/" + tool); err != nil {
			return "", fmt.Errorf("the Nomad client lacks %s: install e2fsprogs and util-linux", tool)
		}
	}
	cmd := exec.Command(path, args...)
	var out, problems bytes.Buffer
	cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = &out, &problems, []*os.File{d.lock}
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("%s: %w: %.500s", tool, err, strings.Join(strings.Fields(problems.String()), " "))
	}
	return out.String(), nil
}

// create makes and mounts the file system.
func (d disk) create(ctx context.Context, size int64) error {
	if err := os.MkdirAll(string(d), 0o700); err != nil {
		return err
	}
	return d.locked(ctx, func(d lockedDisk) error {
		if err := os.WriteFile(d.image(), nil, 0o600); err != nil {
			return err
		}
		if err := d.extend(size); err != nil {
			return err
		}
		// A new image reads as zeros, so nothing needs to be initialized. Inodes of 256 bytes have nanoseconds.
		if _, err := d.run("mkfs.ext4", "-q", "-F", "-T", "default", "-b", "4096", "-I", "256", "-m", "0",
			"-N", strconv.FormatInt(min(max(size, groupBytes)/bytesPerInode, 1<<31), 10),
			"-E", "nodiscard,lazy_itable_init=1,lazy_journal_init=1", d.image()); err != nil {
			return err
		}
		if err := d.fillHoles(size); err != nil {
			return err
		}
		if err := d.attach(); err != nil {
			return err
		}
		return errors.Join(makeOpenDir(d.data()), fsync.Path(string(d.disk)), fsync.Path(filepath.Dir(string(d.disk))))
	})
}

// check repairs what is safe to repair, as a kubelet does before it mounts a disk.
func (d lockedDisk) check(flags ...string) error {
	_, err := d.run("e2fsck", append(flags, "-p", "-E", "nodiscard", d.image())...)
	const repaired = 1 | 2
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok {
		return err
	} else if exit.ExitCode()&^repaired == 0 {
		return nil
	}
	return fmt.Errorf("the volume's file system needs a repair: on the Nomad client, run `flock %s e2fsck -f %s` (%w)",
		d.lock.Name(), d.image(), err)
}

func (d lockedDisk) remove() error {
	if err := d.unmount(); err != nil {
		return err
	}
	return os.RemoveAll(string(d.disk))
}

func removeIfExists(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
