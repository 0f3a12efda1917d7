package netbridge

import (
	"encoding/binary"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// stream sends numbered UDP packets from one pod to another, one every millisecond, and counts those that do not
// arrive.
type stream struct {
	name        string
	out         net.Conn
	in          net.PacketConn
	from        string
	stop        chan struct{}
	done        sync.WaitGroup
	sent        uint64
	newest      atomic.Uint64 // the number of the last packet that has arrived
	failed      int
	mu          sync.Mutex
	got         map[uint64]time.Duration
	wrongSource int
	began       time.Time
}

func newStream(t *testing.T, from, to *pod) *stream {
	t.Helper()
	s := &stream{name: from.host.Name + " -> " + to.host.Name, from: from.ip, stop: make(chan struct{}),
		got: map[uint64]time.Duration{}, began: time.Now()}
	to.Must(func() (err error) {
		s.in, err = net.ListenPacket("udp4", to.ip+":0")
		return err
	})
	from.Must(func() (err error) {
		s.out, err = net.Dial("udp4", s.in.LocalAddr().String())
		return err
	})
	// On a busy machine, packets must not get lost between the kernel and this process.
	raw, err := s.in.(*net.UDPConn).SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) {
			err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUFFORCE,
				32<<20)
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	// Wait for a first packet, so that conntrack has the connection when the measurement starts.
	if _, err := s.out.Write(make([]byte, 8)); err != nil {
		t.Fatal(err)
	}
	_ = s.in.SetReadDeadline(time.Now().Add(10 * time.Second))
	if _, _, err := s.in.ReadFrom(make([]byte, 8)); err != nil {
		t.Fatalf("%s: %v", s.name, err)
	}
	_ = s.in.SetReadDeadline(time.Time{})
	s.began = time.Now()
	s.done.Go(s.send)
	go s.receive()
	return s
}

func (s *stream) send() {
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	var buf [8]byte
	for {
		select {
		case <-s.stop:
			return
		case <-tick.C:
		}
		binary.BigEndian.PutUint64(buf[:], s.sent)
		if _, err := s.out.Write(buf[:]); err != nil {
			s.failed++
		}
		// A WireGuard in user space can wait for the CPU. Its queue must not overflow meanwhile.
		if s.sent++; s.sent-s.newest.Load() > 32 {
			time.Sleep(100 * time.Millisecond)
		}
	}
}

func (s *stream) receive() {
	buf := make([]byte, 64)
	for {
		_, from, err := s.in.ReadFrom(buf)
		if err != nil {
			return
		}
		n := binary.BigEndian.Uint64(buf)
		s.newest.Store(n)
		s.mu.Lock()
		s.got[n] = time.Since(s.began)
		if from.(*net.UDPAddr).IP.String() != s.from {
			s.wrongSource++
		}
		s.mu.Unlock()
	}
}

// complete reports whether all packets have arrived.
func (s *stream) complete() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return uint64(len(s.got)) == s.sent
}

// end stops the stream, and waits until the last packets have arrived. It returns the number of sent and lost packets,
// and a description.
func (s *stream) end() (sent, lost uint64, text string) {
	close(s.stop)
	s.done.Wait()
	for end := time.Now().Add(2 * time.Second); time.Now().Before(end) && !s.complete(); {
		time.Sleep(10 * time.Millisecond)
	}
	_ = s.out.Close()
	_ = s.in.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	var gap, longest, first uint64
	for n := range s.sent {
		if _, ok := s.got[n]; ok {
			gap = 0
			continue
		}
		if lost == 0 {
			first = n
		}
		lost++
		gap++
		longest = max(longest, gap)
	}
	text = fmt.Sprintf("%s: %d of %d packets lost, %d in a row, %d with a wrong source, %d not sent", s.name, lost, s.sent,
		longest, s.wrongSource, s.failed)
	if lost > 0 {
		text += fmt.Sprintf(", the first after %d packets", first)
	}
	return s.sent, lost, text
}

// countLoss runs streams between all pods while f runs. It returns how many packets were lost, and how many arrived
// with a wrong source address.
func (b *testbed) countLoss(t *testing.T, pods []*pod, f func()) (lost, wrongSource uint64) {
	t.Helper()
	var streams []*stream
	for i := range pods {
		for j := range pods {
			if i != j {
				streams = append(streams, newStream(t, pods[i], pods[j]))
			}
		}
	}
	f()
	for _, s := range streams {
		_, l, text := s.end()
		t.Log(text)
		lost += l
		wrongSource += uint64(s.wrongSource)
	}
	return lost, wrongSource
}
