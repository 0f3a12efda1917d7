package agent

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmaddress"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/peers"
)

func TestVMsTakeNoAddressOfAMachine(t *testing.T) {
	with := func(block string) fabric.Node {
		return fabric.Node{CIDRs: []netip.Prefix{netip.MustParsePrefix(block)}}
	}
	st := peers.State{
		ID: "nomad/own", Own: with("10.77.0.0/25"), VMs: vmaddress.Records{},
		Peers: map[fabric.ID]fabric.Node{"nomad/peer": with("10.77.1.0/25")},
	}
	st.Settings.Complete()
	for _, a := range []string{"10.77.0.6", "10.77.1.6", "10.77.2.6", "192.0.2.6"} {
		st.VMs[netip.MustParseAddr(a)] = vmaddress.Record{User: vmaddress.User{Client: "peer"}}
	}
	if g, err := goalOf(st); err != nil || fmt.Sprint(g.Peers[0].CIDRs) != "[10.77.1.0/25 10.77.2.4/30]" {
		t.Errorf("got %+v and error %v", g, err)
	}
}
