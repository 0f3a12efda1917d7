package vm

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/mountdirs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
)

// qemu opens the files of a claim by their paths. A check of them holds only while no other pod has the claim.

// claims locks the claims of a VM. log is [Record.Log].
type claims struct {
	locks claimlock.Dir
	dir   diskfile.Dir
	log   string
}

func (v *VM) claims() claims {
	return claims{cmp.Or(v.locks, claimlock.System), v.files(), v.record.Log}
}

func (c claims) holder(pid int) claimlock.Holder {
	return claimlock.Holder{Allocation: filepath.Base(filepath.Dir(string(c.dir))), Log: c.log, VM: true, PID: pid}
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

func (c claims) of(qemu *qemuproc.Process) (claimlock.Holder, error) {
	h := c.holder(qemu.PID)
	err := c.dir.ForClaimFiles(qemu, func(path string, d qemuproc.Drive) error { return addClaim(&h, path, d.ReadOnly) })
	return h, err
}

// lock locks the claims of a waiting qemu until it ends. It fails if another pod has one of them.
func (c claims) lock(qemu *qemuproc.Process) error {
	h, err := c.of(qemu)
	if err == nil {
		_, err = c.locks.Acquire(h)
	}
	return err
}

// adopt locks the claims of a qemu that has them open already.
func (c claims) adopt(qemu *qemuproc.Process) error {
	h, err := c.of(qemu)
	return errors.Join(err, c.locks.Adopt(h))
}

// withClaim calls f while the VM has the claim in which a file is.
func (v *VM) withClaim(file string, readOnly bool, f func() error) error {
	if v.process.Load() != nil {
		return f()
	}
	h := v.claims().holder(os.Getpid())
	if err := addClaim(&h, file, readOnly); err != nil {
		return err
	}
	release, err := v.claims().locks.Acquire(h)
	if err != nil {
		return err
	}
	defer release()
	return f()
}
