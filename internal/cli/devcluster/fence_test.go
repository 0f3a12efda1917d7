package devcluster

import (
	"net"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/nftlab"
)

// The machine has a default route, and neither the routes of an overlay nor a kube-proxy.
func TestFence(t *testing.T) {
	netlab.RequireRoot(t, "ip", "nft")
	const service, regular, burst, overlay, other = "10.96.0.1", "10.244.1.2", "10.77.3.2", "10.78.0.9", "198.51.100.1"
	for name, c := range map[string]struct {
		options                Options
		services               bool
		machineSends, podSends string
	}{
		"pod network": {Options{PodNetwork: true}, false, other, other},
		"Services":    {Options{}, true, regular + burst + overlay + other, regular + burst + overlay + other},
		"no Services": {Options{}, false, service + regular + burst + overlay + other, regular + burst + overlay + other},
	} {
		t.Run(name, func(t *testing.T) {
			c.options.PortBase = DefaultPortBase
			cluster := newCluster(c.options)
			cluster.services = c.services
			machine, pod, router := netlab.New(t, "machine"), netlab.New(t, "pod"), netlab.New(t, "router")
			for ns, link := range map[*netlab.NS][2]string{router: {"eth0", "192.0.2."}, pod: {cluster.bridge(), "192.0.3."}} {
				netlab.Join(machine, link[0], ns, "eth0")
				machine.Run("ip address add " + link[1] + "1/24 dev " + link[0])
				ns.Run("ip address add " + link[1] + "2/24 dev eth0")
			}
			machine.Run("sysctl net.ipv4.ip_forward=1")
			machine.Run("ip route add default via 192.0.2.2")
			pod.Run("ip route add default via 192.0.3.1")
			router.Run("ip route add 192.0.3.0/24 via 192.0.2.1")
			router.Run("ip route add local default dev lo")
			var outside net.PacketConn
			router.Must(func() (err error) { outside, err = net.ListenPacket("udp4", ":9"); return err })
			defer outside.Close()
			machine.Must(cluster.fence().table().Write)
			nftlab.CheckListings(t, machine)

			for from, want := range map[*netlab.NS]string{machine: c.machineSends, pod: c.podSends} {
				for _, to := range []string{cluster.nodeIP(), service, regular, burst, overlay, other} {
					conn, err := from.Dial(t.Context(), "udp4", to+":9")
					if err != nil {
						t.Fatal(err)
					}
					_, _ = conn.Write([]byte(to)) // the fence causes an error on the machine itself
					conn.Close()
				}
				var got string
				_ = outside.SetReadDeadline(time.Now().Add(20 * time.Second)) // it fails only for a closed socket
				for buf := make([]byte, 64); !strings.HasSuffix(got, other); {
					n, _, err := outside.ReadFrom(buf)
					if err != nil {
						t.Fatal(err)
					}
					got += string(buf[:n])
				}
				if got != want {
					t.Errorf("from the %s: packets for %s have left, want %s", from.Name, got, want)
				}
			}
			machine.Must(cluster.fence().remove)
			if left := machine.Run("nft list tables"); left != "" {
				t.Errorf("left: %s", left)
			}
		})
	}
}
