package vm

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/mountdirs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
)

// qemu opens the files of a claim by their paths. A check of them holds only while no other pod has the claim.

func (v *VM) claimLocks() claimlock.Dir { return cmp.Or(v.locks, claimlock.System) }

func (v *VM) holder(pid int) claimlock.Holder {
	return claimlock.Holder{Allocation: filepath.Base(filepath.Dir(v.dir)), Log: v.record.Log, VM: true, PID: pid}
}

// addClaim adds the claim in which a file is.
func addClaim(h *claimlock.Holder, file string, readOnly bool) error {
	dir, err := filepath.EvalSymlinks(filepath.Dir(file))
	if volume, shared := mountdirs.VolumeOf(dir); shared {
		dir, err = volume, mountdirs.RequireMount(dir)
	}
	if err == nil {
		h.Claims = append(h.Claims, claimlock.Claim{Dir: dir, ReadOnly: readOnly})
	}
	return err
}

func (v *VM) claimsOf(qemu *qemuproc.Process) (claimlock.Holder, error) {
	h := v.holder(qemu.PID)
	err := v.files().ForClaimFiles(qemu, func(path string, d qemuproc.Drive) error { return addClaim(&h, path, d.ReadOnly) })
	return h, err
}

// lockClaims locks the claims of a waiting qemu until it ends. It fails if another pod has one of them.
func (v *VM) lockClaims(qemu *qemuproc.Process) error {
	h, err := v.claimsOf(qemu)
	if err == nil {
		_, err = v.claimLocks().Acquire(h)
	}
	return err
}

// adoptClaims locks the claims of a qemu that has them open already.
func (v *VM) adoptClaims(qemu *qemuproc.Process) error {
	h, err := v.claimsOf(qemu)
	return errors.Join(err, v.claimLocks().Adopt(h))
}

// withClaim calls f while the VM has the claim in which a file is.
func (v *VM) withClaim(file string, readOnly bool, f func() error) error {
	if v.process.Load() != nil {
		return f()
	}
	h := v.holder(os.Getpid())
	if err := addClaim(&h, file, readOnly); err != nil {
		return err
	}
	release, err := v.claimLocks().Acquire(h)
	if err != nil {
		return err
	}
	defer release()
	return f()
}
