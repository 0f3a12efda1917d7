package guard

import (
	"net"
	"testing"
	"time"
)

// A write of the table loses no packet. With sets of intervals, it would on Linux 6.18.
func TestWritesLoseNothing(t *testing.T) {
	r := lab(t)
	r.ensure(t)
	var server net.PacketConn
	r.pod.Must(func() (err error) { server, err = net.ListenPacket("udp4", "10.244.1.2:0"); return err })
	defer server.Close()
	var client net.PacketConn
	r.far.Must(func() (err error) { client, err = net.ListenPacket("udp4", "10.77.1.2:0"); return err })
	defer client.Close()

	written := make(chan error, 1)
	go func() {
		written <- r.Do(func() (err error) {
			for i := 0; i < 100 && err == nil; i++ {
				err = r.guard.write(rules().content(), "", rules().peers())
			}
			return err
		})
	}()
	for sent := 1; len(written) == 0; sent++ {
		_, err := client.WriteTo([]byte("x"), server.LocalAddr())
		must(t, err)
		must(t, server.SetReadDeadline(time.Now().Add(10*time.Second)))
		if _, from, err := server.ReadFrom(make([]byte, 1)); err != nil || from.String() != client.LocalAddr().String() {
			t.Errorf("packet %d came from %v with error %v, want from %v", sent, from, err, client.LocalAddr())
			break
		}
	}
	must(t, <-written)
}
