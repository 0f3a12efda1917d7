// Package diskunpack turns a published image into a disk that qemu can use: it unpacks compressions and archives, and
// converts the disks of other hypervisors. A pod chooses the input, so both happen in other processes, with limits.
//
// The texts of errors lack the subject, as in "is a zip archive".
//
// A disk of another hypervisor becomes qcow2, once. qemu opens its disks as root, so it gets only the two formats that
// the agent can check.
package diskunpack

import (
	"errors"
	"fmt"
	"os/exec"
	"syscall"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskformat"
)

const (
	// defaultSize is the most that an image may have when it is unpacked, if nothing else gives the size of its disk.
	defaultSize = 64 << 30
	// mostSize is the limit for any disk.
	mostSize = diskformat.MostUnpacked
	// cpuTime is the limit of each process.
	cpuTime = time.Hour
	// niceness lets the agent's probes and streams go first.
	niceness = 10
)

// DiskSize is the size of the disk that an image is for, in bytes. It is 0 if the disk gets the size of the image.
type DiskSize int64

// stated returns the limit of a disk's content.
func (d DiskSize) stated() int64 {
	if d <= 0 {
		return defaultSize
	}
	return min(int64(d), mostSize)
}

// fileLimit returns the limit of a file. It has room for the tables of a disk, and for the other files of an archive.
func (d DiskSize) fileLimit() int64 { return d.stated() + d.stated()/8 + 64<<20 }

// CheckSize returns an error if a file is too large to have such a disk.
func CheckSize(file int64, d DiskSize) error {
	if file > d.fileLimit() {
		return d.exceeded()
	}
	return nil
}

// exceeded returns the error for an image that is too large.
func (d DiskSize) exceeded() error {
	switch {
	case d <= 0:
		return fmt.Errorf("has more than %d GiB when it is unpacked: set ephemeral-storage to the size of the disk",
			defaultSize>>30)
	case d >= mostSize:
		return errMostSize
	}
	return fmt.Errorf("has more than the disk's %d MiB when it is unpacked: "+
		"increase ephemeral-storage, or the size of the root volume (--disk)", d>>20)
}

// lacks is [DiskSize.exceeded] for an image whose size is known.
func (d DiskSize) lacks(size int64) error {
	return fmt.Errorf("has more than the disk's %d MiB when it is unpacked: increase ephemeral-storage, "+
		"or the size of the root volume, to %[2]dGi (--disk %[2]dGi)", d>>20, (size+1<<30-1)>>30)
}

var errMostSize = fmt.Errorf("has more than the limit of %d TiB when it is unpacked: publish it as qcow2", mostSize>>40)

// explainKill names the limit for which the kernel has killed a process. It returns other errors unchanged.
func explainKill(err error) error {
	exit, ok := errors.AsType[*exec.ExitError](err)
	switch {
	case !ok || exit.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL:
		return err
	case exit.UserTime()+exit.SystemTime() > cpuTime-time.Minute:
		return fmt.Errorf("needs more than %.0f minutes of CPU time to unpack: publish it as qcow2", cpuTime.Minutes())
	}
	return errors.New("was not unpacked, because the process was killed: " +
		"if this happens again, give the agent more memory with --agent-memory")
}
