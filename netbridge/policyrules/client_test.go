package policyrules

import (
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	nfqueue "github.com/florianl/go-nfqueue"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
)

var pod, nameServer = netip.MustParseAddr("10.1.0.2"), netip.MustParseAddr("169.254.20.53")

// lab is a client with one pod.
type lab struct {
	*testing.T
	client, pod *netlab.NS
}

func newLab(t *testing.T) lab {
	netlab.RequireRoot(t, "ip", "nft", "sysctl")
	l := lab{t, netlab.New(t, "client"), netlab.New(t, "pod")}
	netlab.Join(l.client, "br", l.pod, "eth0")
	l.client.Run("ip address add 10.1.0.1/24 dev br")
	l.client.Run("ip address add 169.254.20.53/32 dev br")
	l.pod.Run("ip address add 10.1.0.2/24 dev eth0")
	l.pod.Run("ip route add default via 10.1.0.1")
	// CNI's plugin for host ports sets this on the client. A guest can set it for itself.
	l.client.Run("sysctl net.ipv4.conf.br.route_localnet=1")
	l.pod.Run("sysctl net.ipv4.conf.eth0.route_localnet=1")
	l.pod.Run("ip address del 127.0.0.1/8 dev lo")
	return l
}

// allowAll plays an engine whose policy allows everything.
func (l lab) allowAll() {
	var queue *nfqueue.Nfqueue
	l.client.Must(func() (err error) {
		queue, err = nfqueue.Open(&nfqueue.Config{NfQueue: Queue, MaxQueueLen: 64, Copymode: nfqueue.NfQnlCopyMeta})
		return err
	})
	l.Cleanup(func() { queue.Close() })
	err := queue.RegisterWithErrorFunc(l.Context(), func(a nfqueue.Attribute) int {
		_ = queue.SetVerdict(*a.PacketID, nfqueue.NfAccept)
		return 0
	}, func(error) int { return 1 })
	if err != nil {
		l.Fatal(err)
	}
}

// expect sends a datagram to each kind of destination, and compares the names of those that arrive.
func (l lab) expect(want string) {
	l.Helper()
	destinations := map[string]string{
		"gateway": "10.1.0.1:53", "dns": "169.254.20.53:53", "beside-dns": "169.254.20.53:54",
		"broadcast": "255.255.255.255:53", "loopback": "127.0.0.1:53",
	}
	arrived := make(chan string, len(destinations))
	for _, port := range []string{":53", ":54"} {
		var server net.PacketConn
		l.client.Must(func() (err error) { server, err = net.ListenPacket("udp4", port); return err })
		defer server.Close()
		go func() {
			for text := make([]byte, 20); ; {
				n, _, err := server.ReadFrom(text)
				if err != nil {
					return
				}
				arrived <- string(text[:n])
			}
		}()
	}
	for name, address := range destinations {
		c, err := l.pod.Dial(l.Context(), "udp4", address)
		if err == nil {
			defer c.Close()
			_, err = c.Write([]byte(name))
		}
		if err != nil {
			l.Fatal(err)
		}
	}
	var got []string
	for wanted := strings.Fields(want); ; {
		wait := 30 * time.Second
		if len(got) >= len(wanted) {
			wait = 100 * time.Millisecond
		}
		select {
		case name := <-arrived:
			got = append(got, name)
		case <-time.After(wait):
			if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(wanted))) {
				l.Errorf("got %v, want %v:\n%s", got, wanted, l.client.Run("nft list ruleset"))
			}
			return
		}
	}
}

func (l lab) write(mode Mode, access Access) {
	l.Helper()
	want := Accesses{pod: access, nameServer: NameServer}
	maps.DeleteFunc(want, func(_ netip.Addr, a Access) bool { return a == 0 })
	l.client.Must(func() error {
		err := WriteAll("br", Modes{pod: mode}, want)
		if got := ReadAccesses(); !maps.Equal(got, want) {
			l.Errorf("read %v, want %v", got, want)
		}
		return err
	})
}

const everything = "gateway dns beside-dns broadcast loopback"

func TestConnectionsToTheClient(t *testing.T) {
	l := newLab(t)
	for _, c := range []struct {
		mode   Mode
		access Access
		want   string // while the engine is down
	}{
		{Isolated, 0, ""},
		{Isolated, Exempt, everything},
		{Checked, Exempt, everything},
		{Open, Confined, everything},
		{Isolated, Confined, ""},
		{Isolated, Confined | ResolvesUDP, "dns"},
		{Checked, Confined | ResolvesUDP, "dns"},
		{Checked, Confined | ResolvesTCP, ""},
	} {
		l.write(c.mode, c.access)
		l.expect(c.want)
	}
	l.allowAll()
	l.expect("gateway dns beside-dns")
}

func TestNewPodInheritsNothing(t *testing.T) {
	l := newLab(t)
	for _, access := range []Access{Exempt, Confined | ResolvesUDP} {
		l.write(Isolated, access)
		l.client.Must(func() error { return Isolate("br", pod) })
		l.expect("")
	}
}

// After an upgrade, the CNI plugin can add the chain before the agent has looked up the running pods.
func TestRunningPodKeepsItsClient(t *testing.T) {
	l := newLab(t)
	l.write(Checked, 0)
	l.client.Run("nft delete chain ip " + Table + " delivered")
	l.client.Must(func() error {
		if Read()[pod] != Checked || ReadAccesses() != nil {
			t.Errorf("the table of an earlier release reads as %v and %v", Read(), ReadAccesses())
		}
		return Isolate("br", pod.Next())
	})
	l.client.Run("nft list chain ip " + Table + " delivered")
	l.expect(everything)
}
