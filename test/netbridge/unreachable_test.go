package netbridge

import (
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// unreachableFirst starts an agent that cannot make its device, and one that must wait before it does anything.
func unreachableFirst(t *testing.T, b *testbed, _ []*pod) {
	h := b.host("nomad/nom8", 1, 18)
	await := func() {
		t.Helper()
		h.start()
		for _, address := range []string{"10.77.255.1", "10.78.15.1", "10.244.9.1"} {
			eventually(t, "unreachable route to "+address, 20*time.Second, func() bool {
				out, _ := h.Try("ip", "route", "get", address)
				return strings.Contains(out, "No route to host")
			})
		}
		h.kill()
		h.Run("ip route flush proto 76")
	}
	h.Run("ip link add nb0 type bridge")
	await()
	h.Run("ip link delete nb0")
	h.start()
	eventually(t, "peers file", 20*time.Second, func() bool { _, err := os.Stat(h.dir + "/state/peers.json"); return err == nil })
	h.kill()
	h.Run(program + " remove --config " + h.config)
	lock, err := os.Open(h.dir + "/state/agent.lock")
	harness.Must(t, err)
	defer lock.Close()
	harness.Must(t, unix.Flock(int(lock.Fd()), unix.LOCK_EX))
	await()
}
