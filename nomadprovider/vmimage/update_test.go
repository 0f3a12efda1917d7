package vmimage

import (
	"testing"
	"time"
)

// Requests for one URL take turns, and a server behind a firewall that drops packets costs each of them 30 seconds.
func TestFailedUpdateIsNotRepeatedForEachVM(t *testing.T) {
	c, s := newCache(t), newServer(t)
	u := URL{PrivateHosts: local, Address: s.URL + "/latest", Policy: "IfNotPresent", Current: true}
	mustFetch(t, c, u)
	c.pass(25 * time.Hour)
	s.content = []byte("no disk")
	for range 10 {
		mustFetch(t, c, u)
	}
	if got := s.sent.Load() - 1; got > 1 {
		t.Errorf("10 VMs at one moment have caused %d failed downloads", got)
	}
}
