package vm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// qemu opens its drives as root, and follows links and the references in qcow2 headers. A container may have written
// the drives in claims, and a guest that has taken over its qemu all writable ones. So they are checked at each start.

// backingFile has the [backingOf] of each disk in the allocation, as it was at the first check.
const backingFile = "local/.k8s/backing"

// claimFile returns the path of a drive in a claim or in [vmspec.State], or "" for another drive. Only the last element
// of the path is in the claim.
func (v *VM) claimFile(d qemuproc.Drive) (string, error) {
	switch {
	case d.Claim && !filepath.IsAbs(d.File):
		return os.Readlink(v.path(d.File))
	case d.Claim || filepath.Dir(d.File) == vmspec.State:
		return v.absolute(d.File), nil
	}
	return "", nil
}

// forClaimFiles calls f for each drive that has a [VM.claimFile].
func (v *VM) forClaimFiles(qemu *qemuproc.Process, f func(path string, d qemuproc.Drive) error) (all error) {
	for _, d := range qemu.Drives {
		path, err := v.claimFile(d)
		if path != "" {
			err = f(path, d)
		}
		all = errors.Join(all, err)
	}
	return all
}

// checkDrives returns an error if a drive would give qemu another file of the client, or if a CD is none.
func (v *VM) checkDrives(qemu *qemuproc.Process) error {
	return errors.Join(v.checkOverlays(qemu), v.forClaimFiles(qemu, func(path string, d qemuproc.Drive) error {
		if d.Raw {
			return checkFile(path)
		}
		return checkQcow2(path)
	}), v.checkCDs(qemu))
}

// checkOpened is [VM.checkDrives] for a qemu that has opened its drives, possibly under an agent that skipped the check.
func (v *VM) checkOpened(qemu *qemuproc.Process) error {
	return errors.Join(v.checkDrives(qemu), v.forClaimFiles(qemu, func(path string, _ qemuproc.Drive) error {
		info, err := statFile(path)
		if err == nil && !qemu.HasOpen(info) {
			err = fmt.Errorf("%s was replaced while qemu started", filepath.Base(path))
		}
		return err
	}))
}

// checkOverlays returns an error if a qcow2 disk in the allocation refers to other files than at the first call.
func (v *VM) checkOverlays(qemu *qemuproc.Process) error {
	first := map[string]string{}
	if err := readJSON(v.path(backingFile), &first); err != nil {
		return err
	}
	known := len(first)
	for _, d := range qemu.Drives {
		if d.Raw || filepath.Dir(d.File) == vmspec.State {
			continue
		}
		err := withFile(v.absolute(d.File), os.O_RDONLY, func(f *os.File) error {
			backing, err := backingOf(f)
			if was, ok := first[d.File]; err != nil || ok && was != backing {
				return fmt.Errorf("the header of disk %s has changed: delete the pod", filepath.Base(d.File))
			}
			first[d.File] = backing
			return nil
		})
		if err != nil {
			return err
		}
	}
	if len(first) == known {
		return nil
	}
	return writeJSON(v.path(backingFile), first)
}

// backingOf returns the name and the format of the backing image in a disk from [overlay], or "" if there is none. It
// fails if the disk could refer to a file in any other way.
func backingOf(disk io.Reader) (string, error) {
	head := make([]byte, clusterSize)
	if _, err := io.ReadFull(disk, head); err != nil {
		return "", err
	}
	var h qcowHeader
	_, _ = binary.Decode(head, binary.BigEndian, &h) // cannot fail: head is longer
	invalid, end := errors.New("invalid qcow2 header"), h.BackingOffset
	switch {
	case h.Magic != qcowMagic, h.Version != qcowVersion, h.Incompatible&qcowDataFile != 0,
		end > clusterSize, end+uint64(h.BackingSize) > clusterSize:
		return "", invalid
	case end == 0:
		return "", nil
	}
	backing := fmt.Sprintf("%q", head[end:][:h.BackingSize])
	for at := uint64(h.HeaderLength); at+8 <= end; {
		kind, size := binary.BigEndian.Uint32(head[at:]), uint64(binary.BigEndian.Uint32(head[at+4:]))
		switch at += 8; {
		case kind == 0:
			return backing, nil
		case at+size > end:
			return "", invalid
		case kind == qcowBackingFormat:
			backing += fmt.Sprintf(" %q", head[at:][:size])
		}
		at += divideUp(size, 8) * 8
	}
	return "", invalid
}
