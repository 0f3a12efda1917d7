package vm

import (
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// MakeClaimDisk is [MakeDisk] for a claim that the guest mounts. It fails if another pod has the claim.
func (v *VM) MakeClaimDisk(e agentapi.Entry) error {
	return v.withClaim(e.Disk, e.ReadOnly, func() error {
		if info, err := safefile.Stat(e.Disk); err == nil && diskfile.HasGrown(e, info) {
			if v.growsLater() {
				v.claimSizes.Store(e.Disk, e.SizeMB*mebibyte)
				return nil
			} else if v.runs() {
				if err := v.reportNoGrowth(e.Disk); err != nil {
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
