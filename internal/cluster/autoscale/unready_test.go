package autoscale

import (
	"fmt"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
)

func TestUnreadyClientIsNoRoom(t *testing.T) {
	healthy := nomadclients.ClientInfo{Agent: "9", QEMU: true}
	faulty := healthy
	faulty.Meta = map[string]string{string(readiness.Runtime): "it is not allowed"}
	for name, c := range map[string]struct {
		info                   nomadclients.ClientInfo
		kept                   bool
		clients, atOnce, later int
	}{
		"healthy":           {healthy, false, 1, 1, 1},
		"empty":             {faulty, false, 1, 1, 2},
		"without the agent": {nomadclients.ClientInfo{}, false, 1, 1, 2},
		"in use":            {faulty, true, 1, 2, 2},
		"new, with a job":   {nomadclients.ClientInfo{QEMU: true, StatusSince: newLimitedPool(t).now.Add(startPatience)}, true, 1, 1, 2},
		"a faulty image":    {faulty, false, 9, 1, 1 + mostBroken},
		"without qemu":      {nomadclients.ClientInfo{Agent: "9"}, true, 1, 2, 2},
	} {
		p := newLimitedPool(t)
		p.Config.Autoscale.RuntimeClasses, p.peak = nil, peak{}
		vm := &p.create(1, "ns", "{requests: {cpu: 1, memory: 256Mi}}").Spec
		vm.RuntimeClassName, vm.Containers[0].Image = new("nomad-vm"), "https://example.com/disk.img"
		for step, want := range []int{c.atOnce, c.later} {
			p.clients, p.now = map[string]*client{}, p.now.Add(startPatience)
			for i := range c.clients {
				one := p.emptyClient()
				one.info, one.kept, p.clients[fmt.Sprint(i)] = &c.info, c.kept, one
			}
			p.closeUnready()
			if got, _ := p.after(time.Second); got != want {
				t.Errorf("%s, step %d: got %d clients, want %d (%s)", name, step, got, want, p.state(p.all[0]).refusal)
			}
		}
	}
}
