package machine

import (
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/usernet"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// UserNetwork returns qemu's user network, or nil if the machine has none.
func (m *Machine) UserNetwork() *usernet.Forwarder {
	isQMP := func(arg string) bool { return strings.Contains(arg, "path="+vmspec.QMPMonitor) }
	if m.Control || slices.ContainsFunc(m.Args, isQMP) {
		return usernet.Of(m.Args, m.Monitor.UserNetwork())
	}
	return usernet.Of(m.Args, monitor.Text(m.Dir.Path(vmspec.Monitor)).UserNetwork()) // the first definition has no other
}

// RaiseBacklogs applies [usernet.Forwarder.RaiseBacklogs].
func (m *Machine) RaiseBacklogs() {
	if network := m.UserNetwork(); network != nil {
		if err := network.RaiseBacklogs(m.ctx, m.PID); err != nil && m.ctx.Err() == nil {
			m.Log.Warn("raising backlogs of VM's forwarded ports failed", "error", err)
		}
	}
}
