package diskfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/uefi"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// linkUEFI makes [vmspec.FirmwareCode] a link to one of the client's firmwares, and creates the variables for it.
// Variables that exist may come from a client with another distribution.
func (dir Dir) linkUEFI(found []uefi.Firmware) error {
	if len(found) == 0 {
		return errors.New("the Nomad client has none: install the package ovmf there, or edk2-ovmf on RHEL")
	}
	chosen := 0
	if vars, err := safefile.Stat(dir.Path(vmspec.FirmwareVars)); err == nil {
		if chosen = slices.IndexFunc(found, func(f uefi.Firmware) bool { return f.VarsSize == vars.Size() }); chosen < 0 {
			return fmt.Errorf("that of the Nomad client does not fit the VM's variables of %d KiB: "+
				"delete uefi-vars.fd in the root volume, which resets the boot entries", vars.Size()>>10)
		}
	}
	link := dir.Path(vmspec.FirmwareCode)
	if err := os.Remove(link); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return errors.Join(os.Symlink(found[chosen].Code, link), dir.makeFirmwareVars(found[chosen].Vars))
}
