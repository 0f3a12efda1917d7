package vm

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/livedisk"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/volumetar"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// Writes reports whether the VM runs, and can write to a disk in the directory of a volume.
func (v *VM) Writes(volume string) bool {
	if !v.runs() {
		return false
	}
	qemu := v.qemu()
	return qemu != nil && livedisk.Writes(v.files(), qemu, volume)
}

// wantedSize returns the capacity of a disk's claim in bytes, or 0 if the disk keeps its size.
func (v *VM) wantedSize(d livedisk.Disk) int64 {
	if d.Claim {
		size, _ := v.claimSizes.Load(d.Path())
		bytes, _ := size.(int64)
		return bytes
	}
	if m, err := v.machine(); err == nil && m.Root != nil {
		return m.Root.SizeMB * mebibyte
	}
	return 0
}

// growsLater reports whether [livedisk.Disks.Tend] must grow the file of a mounted claim: qemu has it, or a saved
// memory does not fit another size.
func (v *VM) growsLater() bool {
	if v.files().Has(diskfile.SavedFile) {
		return true
	}
	qemu := v.qemu()
	return qemu != nil && qemu.Control && v.runs()
}

// Capture returns what the VM has in the directories of volumes, as it is at one moment. The data is in empty files
// from create, which the caller must close. The guest runs meanwhile, and only its file systems are frozen briefly.
func (v *VM) Capture(
	ctx context.Context, volumes []string, create func() (*os.File, error),
) ([]volumetar.Overlay, volumeapi.Moment, error) {
	const longestResume = 5 * time.Minute
	if p := v.takenOver(ctx); p != nil {
		select {
		case <-p.started: // a copy that came first would hold up the start, and with it the check for a full disk
			return p.disks.Capture(ctx, volumes, create)
		case <-ctx.Done():
			return nil, volumeapi.Moment{}, context.Cause(ctx)
		case <-time.After(longestResume):
		}
	}
	return nil, volumeapi.Moment{}, errors.New("the VM does not run: wait for its start, or stop its pod")
}

// Lacks returns why the guest cannot use a capacity, in bytes, of the volume in a directory yet, or "".
func (v *VM) Lacks(volume string, capacity int64) string {
	if p := v.process.Load(); p != nil {
		return p.disks.Lacks(volume, capacity)
	}
	return livedisk.NotYet
}

// MakeClaimDisk is [MakeDisk] for a claim that the guest mounts. It fails if another pod has the claim.
func (v *VM) MakeClaimDisk(e agentapi.Entry) error {
	return v.withClaim(e.Disk, e.ReadOnly, func() error {
		if info, err := safefile.Stat(e.Disk); err == nil && diskfile.HasGrown(e, info) {
			if v.growsLater() {
				v.claimSizes.Store(e.Disk, e.SizeMB*mebibyte)
				return nil
			} else if v.runs() {
				if err := livedisk.ReportNoGrowth(v.files(), v.events, e.Disk); err != nil {
					return err
				}
			}
		}
		err := diskfile.MakeRaw(e)
		if err == nil && e.Persistent != "" {
			v.claimSizes.Store(e.Disk, e.SizeMB*mebibyte)
		}
		return err
	})
}
