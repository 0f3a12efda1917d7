package netbridge

import (
	"net"
	"sync"
	"testing"
	"time"

	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// bystanders are regular pods, which must notice nothing of the pod network.
type bystanders struct {
	// from and to are on different nodes.
	from, to *pod
	// denied has a policy of the CNI that admits nobody.
	denied *pod
}

// leftAlone installs, upgrades and removes the pod network. Meanwhile, the stream between two bystanders must lose
// nothing, and nobody must reach the third. install starts the agents of all hosts, and returns a pod on Nomad.
func (w bystanders) leftAlone(t *testing.T, b *testbed, install func() *pod) {
	t.Helper()
	path := watchPath(t, w.denied)
	path.probeFrom(w.from)
	lost, wrong := b.countLoss(t, []*pod{w.from, w.to}, func() {
		onNomad := install()
		path.probeFrom(onNomad)
		awaitCall(t, onNomad, w.to) // so only the policy can stop the probes
		for _, h := range b.hosts {
			h.kill()
			h.start()
			h.waitSettled()
		}
		awaitCall(t, w.from, onNomad)
		path.awaitProbes()
		for _, h := range []*host{w.from.host, w.to.host} {
			h.kill()
			h.Run(program + " remove --config " + h.config)
		}
		path.awaitProbes()
	})
	if lost+wrong > 0 {
		t.Errorf("the regular pods lost %d packets, and %d had a wrong source", lost, wrong)
	}
	path.end()
}

func awaitCall(t *testing.T, from, to *pod) {
	t.Helper()
	harness.Eventually(t, 20*time.Second, "call from "+from.ip+" to "+to.ip, func() error {
		_, err := sourceSeen(from.NS, to.NS, to.ip, 65536)
		return err
	})
}

// A closedPath gets a packet from each of its probers every millisecond. None must arrive.
type closedPath struct {
	t       *testing.T
	in      net.PacketConn
	stop    chan struct{}
	probers sync.WaitGroup
	// rounds has a channel for each prober, which receives after each of its packets.
	rounds []chan struct{}
}

func watchPath(t *testing.T, to *pod) *closedPath {
	p := &closedPath{t: t, stop: make(chan struct{})}
	to.Must(func() (err error) { p.in, err = net.ListenPacket("udp4", to.ip+":0"); return err })
	t.Cleanup(func() { close(p.stop); p.probers.Wait(); _ = p.in.Close() })
	return p
}

func (p *closedPath) probeFrom(from *pod) {
	var out net.PacketConn
	from.Must(func() (err error) { out, err = net.ListenPacket("udp4", ":0"); return err })
	round := make(chan struct{})
	p.rounds = append(p.rounds, round)
	p.probers.Go(func() {
		defer out.Close()
		for tick := time.Tick(time.Millisecond); ; <-tick {
			_, _ = out.WriteTo([]byte(time.Now().Format(time.StampMilli)), p.in.LocalAddr()) // there may be no route
			select {
			case <-p.stop:
				return
			case round <- struct{}{}:
			default:
			}
		}
	})
}

// awaitProbes waits until each prober has sent 300 more packets.
func (p *closedPath) awaitProbes() {
	for range 300 {
		for _, round := range p.rounds {
			<-round
		}
	}
}

// end fails the test if a packet has arrived so far.
func (p *closedPath) end() {
	p.t.Helper()
	p.awaitProbes()
	buf := make([]byte, 64)
	harness.Must(p.t, p.in.SetReadDeadline(time.Now().Add(100*time.Millisecond)))
	if n, from, err := p.in.ReadFrom(buf); err == nil {
		p.t.Errorf("the path that a policy denies was open for %s at %s", from, buf[:n])
	}
}
