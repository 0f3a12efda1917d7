package hostcheck

import (
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod/vmparts"
)

// VMPods reports what the VMs of ordinary pods lack on this machine. It has the arguments of [vmparts.Find]. A machine
// without qemu is not meant for VMs, and gets no warning. [GuestProgram] warns of that program.
func VMPods(kernel, programs string) []report.Check {
	check := report.Check{Where: "this machine", What: "VM pods", Result: report.Warn}
	switch parts, err := vmparts.Find(kernel, programs); {
	case (parts.Qemu == "" || parts.Guest == "") && kernel == vmpod.OwnKernel:
		return nil
	case err != nil:
		check.Found, check.Remedy = strings.ReplaceAll(err.Error(), "\n", "; "), vmpod.Install
		check.Breaks = "pods with the RuntimeClass " + vmpod.Class + " cannot run on this client"
	case parts.Unfit != nil:
		check.Found, check.Remedy = parts.Unfit.Error(), vmparts.InstallVirtiofsd
		check.Breaks = "no pod with the RuntimeClass " + vmpod.Class + " starts on this client"
	default:
		return nil
	}
	return []report.Check{check}
}
