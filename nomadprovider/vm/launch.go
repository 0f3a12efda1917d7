package vm

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/inherited"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/livedisk"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/savedmemory"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/usernet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// The reasons of a VM's events.
const (
	reasonFailedStart  = "Failed" // as on a kubelet
	reasonImageIgnored = "ImageIgnored"
	reasonFailedTPM    = "FailedTPM"
	reasonResumed      = "Resumed"
	reasonEmulated     = "Emulated"
)

// reportStart records an event for an error that prevents the start, unless the last one was the same.
func (v *VM) reportStart(err error) error {
	if err != nil && err.Error() != v.startError {
		v.startError = err.Error()
		v.events.Warn(reasonFailedStart, "Cannot start the VM: %v", err)
	}
	return err
}

// beforeStart checks the disks of a waiting qemu, creates what it needs beside them, and limits it.
func (v *VM) beforeStart(qemu *qemuproc.Process) error {
	if err := usernet.RaiseDescriptors(qemu.PID); err != nil {
		v.log.Warn("VM may take fewer connections", "error", err)
	}
	if err := inherited.CloseDirectories(qemu.PID); err != nil {
		return v.reportStart(fmt.Errorf("qemu has inherited a way out of its root directory from Nomad: %w. "+
			"Upgrade Nomad, or let root use ptrace", err))
	}
	m, err := v.machine()
	if err == nil {
		err = errors.Join(v.claims().lock(qemu), makeJail(v.files(), v.record.NameServers))
	}
	if err == nil && suspends(m) {
		err = savedmemory.CheckAccelerator(v.files(), qemu)
	}
	if err == nil && m.Root != nil {
		err = v.files().MakeMemoryDisk(qemu.Uses(vmspec.MemoryDisk))
	}
	if err == nil && qemu.Uses(guestapi.Disk) {
		err = v.makeProgramDisk()
	}
	if err == nil {
		err = v.files().CheckDrives(qemu)
	}
	if err == nil {
		err = v.files().AlignDirect(qemu)
	}
	if err == nil {
		err = livedisk.ForgetGrowth(v.files())
	}
	if err == nil {
		err = v.limits.Join(qemu)
	}
	if err == nil && qemu.TPM {
		err = v.tpm.start(qemu.PID, m.TPMUser)
	}
	return v.reportStart(err)
}

// makeJail creates the root directory of qemu. Its only file has the name servers for qemu's user network.
func makeJail(dir diskfile.Dir, servers []string) error {
	const resolvers = "/etc/resolv.conf"
	data, err := os.ReadFile(resolvers)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if len(servers) > 0 {
		data = []byte("nameserver " + strings.Join(servers, "\nnameserver ") + "\n")
	}
	jail := dir.Path(vmspec.Jail)
	file := filepath.Join(jail, resolvers)
	if old, err := os.ReadFile(file); err == nil && string(old) == string(data) {
		return nil // a VM can restart on a full disk
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	// Chmod, because of the umask.
	return errors.Join(os.Chmod(jail, 0o755), os.Chmod(filepath.Dir(file), 0o755),
		os.WriteFile(file, data, 0o644), os.Chmod(file, 0o644))
}
