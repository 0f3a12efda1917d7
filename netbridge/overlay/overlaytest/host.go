package overlaytest

import (
	"context"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay"
)

var (
	// Endpoint is the real address of a [Host], on its device eth0.
	Endpoint = netip.MustParseAddr("192.0.2.9")
	// Addr is the address of a host in the overlay.
	Addr = netip.MustParseAddr("10.78.0.9")
)

// eventTimeout is how long the tests wait for an event of a backend.
const eventTimeout = 5 * time.Second

// Host is a simulated machine: a network namespace with the device eth0 and a default route.
type Host struct {
	*netlab.NS
	t testing.TB
}

// NewHost creates a host. The test is skipped without root, or if one of the given programs is not installed.
func NewHost(t testing.TB, programs ...string) *Host {
	t.Helper()
	netlab.RequireRoot(t, append(programs, "ip")...)
	h := &Host{netlab.New(t, "host"), t}
	h.Run("ip link add eth0 type veth peer name far0")
	h.Run("ip link set far0 up")
	h.Run("ip link set eth0 up")
	h.Run("ip addr add " + Endpoint.String() + "/24 dev eth0")
	h.Run("ip route add default via 192.0.2.1")
	return h
}

// Ensure calls b.Ensure(g) in the host's network namespace. An error fails the test.
func (h *Host) Ensure(b overlay.Backend, g overlay.Goal) (c overlay.Changes) {
	h.t.Helper()
	h.Must(func() (err error) {
		c, err = b.Ensure(g)
		return err
	})
	return c
}

// EnsureError calls Ensure, which must fail, and returns its error.
func (h *Host) EnsureError(b overlay.Backend, g overlay.Goal) error {
	h.t.Helper()
	err := h.Do(func() error {
		_, err := b.Ensure(g)
		return err
	})
	if err == nil {
		h.t.Fatal("Ensure succeeded")
	}
	return err
}

// ExpectNoDrift fails the test if the host's network differs from the desired state g.
func (h *Host) ExpectNoDrift(b overlay.Backend, g overlay.Goal) {
	h.t.Helper()
	var drift []string
	h.Must(func() (err error) {
		drift, err = b.Drift(g)
		return err
	})
	if len(drift) > 0 {
		h.t.Errorf("drift: %q", drift)
	}
}

// ExpectOutput runs commands and checks that each output contains the expected text. A map entry looks like this:
// "mtu 1450": "ip link show nb0".
func (h *Host) ExpectOutput(want map[string]string) {
	h.t.Helper()
	for text, command := range want {
		if out := h.Run(command); !strings.Contains(out, text) {
			h.t.Errorf("the output of %s lacks %q:\n%s", command, text, out)
		}
	}
}

// Events are the changes that a backend reports.
type Events struct {
	t       testing.TB
	changes chan string
}

// Watch calls b.Watch and collects its events until the test ends.
func (h *Host) Watch(b overlay.Backend) *Events {
	h.t.Helper()
	e := &Events{h.t, make(chan string, 100)}
	ctx, cancel := context.WithCancel(context.Background())
	h.t.Cleanup(cancel)
	h.Must(func() error { return b.Watch(ctx, func(what string) { e.changes <- what }) })
	return e
}

// Drain discards all queued events.
func (e *Events) Drain() {
	for len(e.changes) > 0 {
		<-e.changes
	}
}

// Await waits for an event that contains the given text. It fails the test after eventTimeout.
func (e *Events) Await(want string) {
	e.t.Helper()
	for timeout := time.After(eventTimeout); ; {
		select {
		case what := <-e.changes:
			if strings.Contains(what, want) {
				return
			}
		case <-timeout:
			e.t.Fatalf("timeout waiting for %q", want)
		}
	}
}
