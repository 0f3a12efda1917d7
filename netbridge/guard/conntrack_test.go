package guard

import (
	"net"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
)

// flow opens a UDP flow. The function sends a packet, and returns the source address that the receiver sees.
func flow(t *testing.T, from, to *netlab.NS, local, remote string) func() string {
	var server, client *net.UDPConn
	to.Must(func() (err error) {
		server, err = net.ListenUDP("udp4", &net.UDPAddr{IP: net.ParseIP(remote)})
		return err
	})
	from.Must(func() (err error) {
		client, err = net.DialUDP("udp4", &net.UDPAddr{IP: net.ParseIP(local)}, server.LocalAddr().(*net.UDPAddr))
		return err
	})
	t.Cleanup(func() { _, _ = server.Close(), client.Close() })
	return func() string {
		_, _ = client.Write([]byte("who"))
		_ = server.SetReadDeadline(time.Now().Add(5 * time.Second))
		_, sender, err := server.ReadFromUDP(make([]byte, 10))
		if err != nil {
			t.Fatal(err)
		}
		return sender.IP.String()
	}
}

// Ensure corrects the flows of pods in podSubnets that started without the table, and keeps those of machines.
func TestFlowsInPodSubnetsAreCorrected(t *testing.T) {
	for _, bridge := range []string{"", "cni0"} { // a Kubernetes node, and a Nomad client
		r, goal := lab(t), rules()
		goal.Cluster, goal.PodSubnets, goal.Bridge = nil, goal.Cluster, bridge
		r.Run("iptables -t nat -A POSTROUTING -j MASQUERADE")
		ofMachine := flow(t, r.NS, r.far, "10.244.1.1", "10.77.1.2")
		if bridge != "" {
			goal.Burst, goal.PodSubnets = goal.PodSubnets[0], prefixes("10.77.0.0/16")
			machine := netlab.New(t, "machine")
			netlab.Join(r.NS, "eth0", machine, "eth0")
			r.Run("ip addr add 10.77.9.1/24 dev eth0")
			machine.Run("ip addr add 10.77.9.2/24 dev eth0")
			ofMachine = flow(t, r.pod, machine, "10.244.1.2", "10.77.9.2")
		}
		out, in := flow(t, r.pod, r.far, "10.244.1.2", "10.77.1.2"), flow(t, r.far, r.pod, "10.77.1.2", "10.244.1.2")
		if ofMachine(); out() != "10.78.0.1" || in() != "10.244.1.1" {
			t.Fatal("packets are not masqueraded without the guard")
		}
		var c Changes
		r.Must(func() (err error) {
			c, err = r.guard.Ensure(t.Context(), goal, true)
			return err
		})
		if out() != "10.244.1.2" || in() != "10.77.1.2" || c.ConntrackDeleted != 2 {
			t.Errorf("bridge %q: got the sources %s and %s after %d corrections, want 2", bridge, out(), in(),
				c.ConntrackDeleted)
		}
	}
}
