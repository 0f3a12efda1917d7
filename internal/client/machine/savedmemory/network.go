package savedmemory

import (
	"cmp"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// NeedsUserNetwork reports whether the machine has tap, and would have the devices of the saved memory with the network
// user. A fingerprint shows the network only by the card's MAC. The guest must not have run.
func (m *Memory) NeedsUserNetwork(s *vmspec.Suspend) bool {
	if s.UserMAC == "" {
		return false
	}
	saved, ok := m.awaitSaved(s)
	if !ok {
		return false
	}
	then, now, err := m.fingerprints(s, saved)
	if err != nil {
		return false
	}
	var args []string
	for _, arg := range now.args {
		args = append(args, strings.Replace(arg, ",mac="+s.DHCP, ",mac="+s.UserMAC, 1))
	}
	withTap := now.Devices
	now.setArgs(args)
	return now.Devices != withTap &&
		(then.Devices == now.Devices || cmp.Or(then.Canonical, then.Devices) == cmp.Or(now.Canonical, now.Devices))
}
