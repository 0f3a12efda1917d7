package diskfile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskformat"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// qemu opens its drives as root, and follows links and the references in qcow2 headers. A container may have written
// the drives in claims, and a guest that has taken over its qemu all writable ones. So they are checked at each start.

// BackingFile has the [backingOf] of each disk in the allocation, as it was at the first check.
const BackingFile = "local/.k8s/backing"

// ClaimFile returns the path of a drive in a claim or in [vmspec.State], or "" for another drive. Only the last element
// of the path is in the claim.
func (dir Dir) ClaimFile(d qemuproc.Drive) (string, error) {
	switch {
	case d.Claim && !filepath.IsAbs(d.File):
		return os.Readlink(dir.Path(d.File))
	case d.Claim || filepath.Dir(d.File) == vmspec.State:
		return dir.Path(d.File), nil
	}
	return "", nil
}

// ForClaimFiles calls f for each drive that has a [Dir.ClaimFile].
func (dir Dir) ForClaimFiles(qemu *qemuproc.Process, f func(path string, d qemuproc.Drive) error) (all error) {
	for _, d := range qemu.Drives {
		path, err := dir.ClaimFile(d)
		if path != "" {
			err = f(path, d)
		}
		all = errors.Join(all, err)
	}
	return all
}

// CheckDrives returns an error if a drive would give qemu another file of the client, or if a CD is none.
func (dir Dir) CheckDrives(qemu *qemuproc.Process) error {
	return errors.Join(dir.CheckOverlays(qemu), dir.ForClaimFiles(qemu, func(path string, d qemuproc.Drive) error {
		if d.Raw {
			return safefile.Check(path)
		}
		return CheckQcow2(path)
	}), dir.checkCDs(qemu))
}

// CheckOpened is [Dir.CheckDrives] for a qemu that has opened its drives, possibly under an agent that skipped the
// check.
func (dir Dir) CheckOpened(qemu *qemuproc.Process) error {
	return errors.Join(dir.CheckDrives(qemu), dir.ForClaimFiles(qemu, func(path string, _ qemuproc.Drive) error {
		info, err := safefile.Stat(path)
		if err == nil && !qemu.HasOpen(info) {
			err = fmt.Errorf("%s was replaced while qemu started", filepath.Base(path))
		}
		return err
	}))
}

// CheckOverlays returns an error if a qcow2 disk in the allocation refers to other files than at the first call.
func (dir Dir) CheckOverlays(qemu *qemuproc.Process) error {
	first := map[string]string{}
	if err := safefile.ReadJSON(dir.Path(BackingFile), &first); err != nil {
		return err
	}
	known := len(first)
	for _, d := range qemu.Drives {
		if d.Raw || filepath.Dir(d.File) == vmspec.State {
			continue
		}
		err := safefile.With(dir.Path(d.File), os.O_RDONLY, func(f *os.File) error {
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
	return safefile.WriteJSON(dir.Path(BackingFile), first)
}

// backingOf returns the name and the format of the backing image in a disk from [Overlay], or "" if there is none. It
// fails if the disk could refer to a file in any other way.
func backingOf(disk io.Reader) (string, error) {
	head := make([]byte, ClusterSize)
	if _, err := io.ReadFull(disk, head); err != nil {
		return "", err
	}
	var h qcowHeader
	_, _ = binary.Decode(head, binary.BigEndian, &h) // cannot fail: head is longer
	invalid, end := errors.New("invalid qcow2 header"), h.BackingOffset
	switch {
	case h.Magic != qcowMagic, h.Version != qcowVersion, h.Incompatible&qcowDataFile != 0,
		end > ClusterSize, end+uint64(h.BackingSize) > ClusterSize:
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
		at += DivideUp(size, 8) * 8
	}
	return "", invalid
}

// checkCDs returns an error if a CD is not raw. The cache unpacks only a download, because qemu's arguments have the
// path of a file of the client.
func (dir Dir) checkCDs(qemu *qemuproc.Process) error {
	for _, d := range qemu.Drives {
		if !strings.HasPrefix(d.ID, "cd") {
			continue
		}
		f, err := os.OpenFile(dir.Path(d.File), os.O_RDONLY|syscall.O_NONBLOCK, 0)
		if err != nil {
			continue // qemu reports it
		}
		format, _, err := formatOf(f)
		f.Close()
		if err == nil && format != diskformat.Raw {
			return fmt.Errorf("%s in annotation nomad-kubelet.io/vm-cds is %s: use an ISO file, "+
				"which may be compressed only at a URL", filepath.Base(d.File), format)
		}
	}
	return nil
}
