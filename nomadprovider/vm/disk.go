package vm

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/guest"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

const mebibyte = 1 << 20

// Files is an atomic update of the content of a disk or a volume. Added files take effect with Commit.
type Files interface {
	Add(agentapi.Entry) error
	Commit() error
	// Abandon discards the added files.
	Abandon() error
}

// MakeDisk is [VM.MakeDisk] for a guest that is reached only through the socket of its qemu-guest-agent.
func MakeDisk(e agentapi.Entry, agentSocket string) (Files, error) {
	return beginDisk(e, guest.Agent{Socket: agentSocket}.Find)
}

// MakeDisk creates or updates a disk of the VM.
//
// Two kinds of disks need files from the caller: the disk with the pod's files, and the cloud-init disk. For these
// disks, the caller must call Add and then Commit on the returned [Files]. For other disks, MakeDisk returns nil.
func (v *VM) MakeDisk(e agentapi.Entry) (Files, error) { return beginDisk(e, v.way) }

func beginDisk(e agentapi.Entry, find guest.Finder) (Files, error) {
	switch {
	case e.Archive:
		return newArchive(e, find), nil
	case e.Label != "":
		return newSeed(e)
	case e.Raw:
		return nil, diskfile.MakeRaw(e)
	}
	return nil, diskfile.MakeOverlay(e)
}

// tempPattern is the name pattern of temporary files; see [os.CreateTemp].
const tempPattern = "..*"

// atomicFile writes a file in memory atomically. It pads the file with zeroes to the given size.
func atomicFile(path string, data []byte, size int64) error {
	f, err := os.CreateTemp(filepath.Dir(path), tempPattern)
	if err != nil {
		return err
	}
	defer os.Remove(f.Name()) // has no effect after the rename
	_, err = f.Write(data)
	if err := errors.Join(err, f.Truncate(size), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}

// CheckDisk returns an error if a file cannot be used as the disk image of a VM.
func CheckDisk(path string) error {
	_, _, err := diskfile.Inspect(path)
	return err
}
