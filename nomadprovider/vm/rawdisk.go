package vm

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// MakeClaimDisk is [MakeDisk] for a claim that the guest mounts. It fails if another pod has the claim.
func (v *VM) MakeClaimDisk(e agentapi.Entry) error {
	return v.withClaim(e.Disk, e.ReadOnly, func() error {
		if info, err := statFile(e.Disk); err == nil && hasGrown(e, info) {
			if v.growsLater() {
				v.claimSizes.Store(e.Disk, e.SizeMB*mebibyte)
				return nil
			} else if v.runs() {
				if err := v.reportNoGrowth(e.Disk); err != nil {
					return err
				}
			}
		}
		err := makeRawDisk(e)
		if err == nil && e.Persistent != "" {
			v.claimSizes.Store(e.Disk, e.SizeMB*mebibyte)
		}
		return err
	})
}

// hasGrown reports whether a claim is larger than its disk. The file in a Nomad host volume may be somebody's image,
// and keeps its size.
func hasGrown(e agentapi.Entry, disk fs.FileInfo) bool {
	return e.Persistent != "" && !e.ReadOnly && disk.Size() < e.SizeMB*mebibyte
}

// makeRawDisk creates the disk of a persistent volume, unless it exists: an empty, sparse, unformatted file.
//
// qemu runs as root on the client and opens the disk by its path. A container that used the volume earlier may have
// put a link to another file at that path. So makeRawDisk accepts only a regular file without other hard links.
func makeRawDisk(e agentapi.Entry) error {
	info, err := statFile(e.Disk)
	switch {
	case err == nil:
		if hasGrown(e, info) {
			return truncate(e.Disk, e.SizeMB*mebibyte)
		}
		return nil
	case !errors.Is(err, fs.ErrNotExist):
		return err
	case e.ReadOnly:
		return fmt.Errorf("the volume has no %s, and it cannot be created because the volume is read-only",
			filepath.Base(e.Disk))
	}
	return withEntry(e.Disk, func(d *safedir.Dir, name string) error {
		return d.Create(name, func(f *os.File) error { return f.Truncate(e.SizeMB * mebibyte) })
	})
}
