package vm

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"reflect"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// Prepare creates the root disk and the UEFI variables of a machine, unless they exist, and saves the description for
// the next start. For a [vmspec.Root], [vmspec.State] must be a link to the volume. A later description cannot
// change the volume or the devices.
func (v *VM) Prepare(ctx context.Context, m vmspec.Machine) error {
	var old vmspec.Machine
	if err := safefile.ReadJSON(v.path(machineFile), &old); err != nil {
		return err
	}
	if m = v.update(old, m); reflect.DeepEqual(old, m) {
		return nil
	}
	if v.process.Load() == nil { // otherwise, the files are in use
		if err := v.makeState(ctx, m); err != nil {
			return err
		}
	}
	return safefile.WriteJSON(v.path(machineFile), m)
}

// makeState creates [vmspec.State] and its files.
func (v *VM) makeState(ctx context.Context, m vmspec.Machine) error {
	if m.Root != nil && !v.files().Has(vmspec.State) {
		return diskfile.ErrNoRoot
	}
	if m.TPMUser != 0 {
		if _, err := findSwtpm(); err != nil {
			return err
		}
	}
	if err := os.Mkdir(v.path(vmspec.State), 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return v.withClaim(v.path(vmspec.RootDisk), false, func() error { return v.files().FillState(ctx, m) })
}
