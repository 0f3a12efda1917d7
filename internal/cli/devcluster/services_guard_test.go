package devcluster

import (
	"errors"
	"net"
	"net/netip"
	"syscall"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/nftlab"
)

func TestGuardChain(t *testing.T) {
	netlab.RequireRoot(t, "ip")
	machine, other := netlab.New(t, "machine"), netlab.New(t, "other")
	netlab.Join(machine, "eth0", other, "eth0")
	machine.Run("ip address add 192.0.2.1/24 dev eth0")
	machine.Run("ip address add 192.0.2.2/24 dev eth0")
	other.Run("ip address add 192.0.2.3/24 dev eth0")
	var l net.Listener
	machine.Must(func() (err error) { l, err = net.Listen("tcp4", ":6443"); return err })
	defer l.Close()
	table := new(Cluster).guardTable()
	table.Chains = append(table.Chains, guardChain(netip.MustParseAddr("192.0.2.1"), 6443))
	machine.Must(table.Write)
	for address, want := range map[string]error{"192.0.2.1:6443": nil, "192.0.2.2:6443": syscall.ECONNREFUSED} {
		conn, err := other.Dial(t.Context(), "tcp4", address)
		if err == nil {
			conn.Close()
		}
		if !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", address, err, want)
		}
	}
	nftlab.CheckListings(t, machine)
}
