package network

import (
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

const statsdPort = 8125

func dialUDP(b *testing.B, from, to pod) net.Conn {
	c, err := from.Dial(b.Context(), "udp4", fmt.Sprint(to.ip, ":", statsdPort))
	must(b, err)
	b.Cleanup(func() { _ = c.Close() })
	return c
}

// measureOneWayFlow sends allowed datagrams that get no answer. The policies apply to each of them.
func measureOneWayFlow(b *testing.B, from, to pod) {
	const perSecond, all = 2000, 10000
	var server *net.UDPConn
	to.Must(func() (err error) { server, err = net.ListenUDP("udp4", &net.UDPAddr{Port: statsdPort}); return err })
	defer server.Close()
	raw, err := server.SyscallConn()
	must(b, err)
	must(b, raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 32<<20) }))
	must(b, err)
	c, began := dialUDP(b, from, to), time.Now()
	for i := range all {
		time.Sleep(time.Until(began.Add(time.Duration(i) * time.Second / perSecond)))
		_, err := c.Write([]byte{0})
		must(b, err)
	}
	must(b, server.SetDeadline(time.Now().Add(2*time.Second)))
	lost := all
	for _, err := server.Read([]byte{0}); err == nil; _, err = server.Read([]byte{0}) {
		lost--
	}
	report.Goal(b, "- lost of 2000 allowed datagrams a second", fmt.Sprintf("%d of %d", lost, all), "", "0", lost == 0)
}

// measureFlood connects while another pod sends denied datagrams as fast as it can.
func measureFlood(b *testing.B, allowed, denied, to pod) {
	var ended atomic.Bool
	var sending sync.WaitGroup
	c, began, sent, connected := dialUDP(b, denied, to), time.Now(), 0, 0
	sending.Go(func() {
		for ; !ended.Load(); sent++ {
			_, _ = c.Write([]byte{0})
		}
	})
	for range 100 {
		time.Sleep(30 * time.Millisecond)
		if took, err := (&services{client: allowed}).dial(to.ip, 80); err == nil && took < 900*time.Millisecond { // one SYN
			connected++
		}
	}
	ended.Store(true)
	sending.Wait()
	report.Goal(b, "- connections during a flood", fmt.Sprintf("%d of 100", connected),
		fmt.Sprintf("%.0f denied datagrams/s", float64(sent)/time.Since(began).Seconds()), "100", connected == 100)
}
