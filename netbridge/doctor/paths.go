package doctor

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/google/uuid"
	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

const (
	// maxPeers is the maximum number of peers to ping.
	maxPeers = 20
	// pingTimeout is how long to wait for the answer of one peer.
	pingTimeout = 2 * time.Second
	// closedPort is a port that is normally closed. A refused connection shows that the peer is reachable.
	closedPort = 1
)

// pathResult is the result of one test connection to a peer through the overlay.
type pathResult struct {
	id   fabric.ID
	node fabric.Node
	took time.Duration
	err  error
}

// paths has the results of pinging peers.
type paths struct {
	tested []pathResult
	// total is the number of all peers, including those that were not pinged.
	total int
}

// pingPeers connects to the overlay addresses of randomly selected peers, all at the same time.
func pingPeers(ctx context.Context, peers map[fabric.ID]fabric.Node) paths {
	ids := slices.Sorted(maps.Keys(peers))
	rand.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
	ids = ids[:min(maxPeers, len(ids))]
	slices.Sort(ids)
	out := paths{make([]pathResult, len(ids)), len(peers)}
	var wg sync.WaitGroup
	for i, id := range ids {
		wg.Go(func() {
			began := time.Now()
			err := ping(ctx, peers[id].Host)
			out.tested[i] = pathResult{id, peers[id], time.Since(began), err}
		})
	}
	wg.Wait()
	return out
}

// ping tries ICMP and TCP at the same time, because the peer's firewall may allow only one of them.
func ping(ctx context.Context, host netip.Addr) error {
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	results := make(chan error, 2)
	go func() { results <- pingICMP(ctx, host) }()
	go func() { results <- pingTCP(ctx, host) }()
	first := <-results
	if first == nil {
		return nil
	}
	second := <-results
	if second == nil {
		return nil
	}
	return fmt.Errorf("%w; %w", first, second)
}

// pingTCP connects to a closed port. It succeeds if the peer refuses the connection.
func pingTCP(ctx context.Context, host netip.Addr) error {
	c, err := (&net.Dialer{}).DialContext(ctx, "tcp4", netip.AddrPortFrom(host, closedPort).String())
	if err == nil {
		return c.Close()
	}
	if errors.Is(err, syscall.ECONNREFUSED) {
		return nil
	}
	return err
}

// pingICMP sends an echo request and waits for the reply.
func pingICMP(ctx context.Context, host netip.Addr) error {
	conn, err := icmp.ListenPacket("ip4:icmp", "0.0.0.0")
	if err != nil {
		return err
	}
	defer conn.Close()
	if deadline, ok := ctx.Deadline(); ok {
		if err := conn.SetDeadline(deadline); err != nil {
			return err
		}
	}
	token := []byte(uuid.NewString())
	request := icmp.Message{Type: ipv4.ICMPTypeEcho, Body: &icmp.Echo{ID: os.Getpid() & 0xffff, Seq: 1, Data: token}}
	out, err := request.Marshal(nil)
	if err != nil {
		return err
	}
	if _, err := conn.WriteTo(out, &net.IPAddr{IP: host.AsSlice()}); err != nil {
		return err
	}
	buf := make([]byte, 1500)
	for {
		n, _, err := conn.ReadFrom(buf) // also receives replies to other processes
		if err != nil {
			return err
		}
		m, err := icmp.ParseMessage(ipv4.ICMPTypeEcho.Protocol(), buf[:n])
		if err != nil || m.Type != ipv4.ICMPTypeEchoReply {
			continue
		}
		if e, ok := m.Body.(*icmp.Echo); ok && bytes.Equal(e.Data, token) {
			return nil
		}
	}
}

func checkPaths(p paths, s fabric.Settings) []report.Check {
	var r report.Report
	reachable, slowest := 0, time.Duration(0)
	between := "allow this port in both directions, for example in security groups; for NAT, set relay of the fabric"
	if s.Relay.ID != "" {
		between = fmt.Sprintf("allow UDP from the Nomad clients to %s, and this port between the nodes; "+
			"set node.site for clients that cannot reach each other", s.Relay.Endpoint)
	}
	for _, x := range p.tested {
		if x.err != nil {
			r.Add(report.Check{
				Where: atPeers, What: "path to " + string(x.id), Result: report.Fail,
				Found:  fmt.Sprintf("no response from %s (endpoint %s): %v", x.node.Host, x.node.Endpoint, x.err),
				Breaks: "the pods of the two machines cannot reach each other",
				Remedy: fmt.Sprintf("on both machines: iptables -I INPUT -p udp --dport %d -j ACCEPT\n"+
					"between them: %s\n"+
					"on the other machine: allow ICMP or TCP from %s, and check that netbridge status lists this machine",
					s.Port, between, s.HostCIDR),
			})
			continue
		}
		reachable++
		slowest = max(slowest, x.took)
	}
	if reachable > 0 {
		r.OK(atPeers, "paths", fmt.Sprintf("%d of %d peers are reachable, the slowest after %s",
			reachable, p.total, slowest.Round(100*time.Microsecond)))
	}
	return r.Checks
}
