package vm

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/shipped"
)

const reasonFailedGuestProgram = "FailedGuestProgram"

// makeProgramDisk gives a qemu that has not opened its disks the current guest program. Without one, the disk is empty,
// and the guest boots as one that cannot run the program.
func (v *VM) makeProgramDisk() error {
	disk := v.path(guestapi.Disk)
	content, err := programArchive(v.programDir)
	if err != nil {
		v.events.Warn(reasonFailedGuestProgram, "The guest boots without the guest program, and needs qemu-guest-agent: "+
			"%v. Run client-setup on the Nomad client", err)
	}
	if diskBegins(disk, content) {
		return nil
	}
	err = safefile.Replace(disk, func(f *os.File) error {
		_, err := f.Write(content)
		return errors.Join(err, f.Truncate(guestapi.DiskSize))
	})
	if err != nil && safefile.Exists(disk) { // a VM can restart on a full disk
		v.log.Warn("updating guest program of VM failed, it keeps the earlier one", "error", err)
		return nil
	}
	return err
}

// programArchive returns a tar archive with the guest program that lies in dir, or else beside the agent.
func programArchive(dir string) ([]byte, error) {
	if dir == "" {
		self, err := os.Executable()
		if err != nil {
			return nil, err
		}
		dir = filepath.Dir(self)
	}
	path, err := shipped.FindGuest(dir)
	if err != nil {
		return nil, err
	}
	program, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	err = w.WriteHeader(&tar.Header{Name: shipped.Guest, Mode: 0o500, Size: int64(len(program))})
	if err == nil {
		_, err = w.Write(program)
	}
	if err := errors.Join(err, w.Close()); err != nil {
		return nil, err
	}
	if archive.Len() > guestapi.DiskSize {
		return nil, fmt.Errorf("%s exceeds %d MiB", path, guestapi.DiskSize/mebibyte)
	}
	return archive.Bytes(), nil
}

// diskBegins reports whether the program's disk has its size, and has nothing after the given content.
func diskBegins(disk string, content []byte) (same bool) {
	want := append(content, make([]byte, 512)...) // an archive cannot go on after a block of zeros
	have := make([]byte, len(want))
	err := safefile.With(disk, os.O_RDONLY, func(f *os.File) error {
		info, statErr := f.Stat()
		_, err := io.ReadFull(f, have)
		same = statErr == nil && info.Size() == guestapi.DiskSize
		return err
	})
	return err == nil && same && bytes.Equal(have, want)
}
