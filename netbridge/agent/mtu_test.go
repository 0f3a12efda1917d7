package agent

import (
	"net/netip"
	"path/filepath"
	"testing"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/ipam"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay/overlaytest"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/registry"
)

// A record with an MTU below 1280 is not valid, so the agent could not renew it.
func TestDetectedMTUHasAFloor(t *testing.T) {
	h := overlaytest.NewHost(t)
	a := &Agent{
		Log: hclog.NewNullLogger(), endpoint: overlaytest.Endpoint, store: &ipam.Store{},
		keyPath: filepath.Join(t.TempDir(), keyFile),
	}
	q := registry.Request{Settings: fabric.Settings{
		Backend: fabric.BackendWireGuard,
		Relay:   fabric.Relay{ID: "k8s/relay", Endpoint: netip.MustParseAddrPort("192.0.2.7:8473")},
	}}
	for _, step := range []struct {
		command string
		want    int
	}{
		{"ip route add 192.0.2.7 dev eth0 mtu 1400", 1328},
		{"ip route change 192.0.2.7 dev eth0 mtu 600", 1280},
		{"ip route delete 192.0.2.7", 1280},
		{"ip link set eth0 mtu 1020", 960}, // the operator must learn of this
		{"ip link set eth0 mtu 1500", 1280},
	} {
		h.Run(step.command)
		if h.Must(func() error { return a.setBackendFields(&q) }); q.MTU != step.want {
			t.Errorf("%s: got the MTU %d, want %d", step.command, q.MTU, step.want)
		}
	}
}
