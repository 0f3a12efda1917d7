package hostcheck

import (
	"os/exec"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/shipped"
)

// qemu is the program that Nomad's driver looks for in PATH.
const qemu = "qemu-system-x86_64"

// GuestProgram returns a warning if this machine has qemu, but dir has no guest program that VMs can run.
func GuestProgram(dir string) []report.Check {
	if _, err := exec.LookPath(qemu); err != nil {
		return nil
	}
	_, err := shipped.FindGuest(dir)
	if err == nil {
		return nil
	}
	return []report.Check{{Where: "this machine", What: "guest program", Result: report.Warn, Found: err.Error(),
		Breaks: "VMs need qemu-guest-agent for exec, probes and updated files, and exec has no terminal",
		Remedy: "run nomad-kubelet client-setup --apply from a complete release (docs/install/clients.md)"}}
}
