package ipam

import (
	"net/netip"
	"os"
	"strings"
	"time"
)

// Grace is how long the Collector waits before it releases the address of a pod that seems to be gone. The delay
// protects new pods: a pod gets its address before the Nomad servers list the pod's allocation.
const Grace = 2 * time.Minute

// Collector releases the addresses of pods that ended without a CNI DEL call.
type Collector struct {
	Store *Store
	// unowned has the addresses whose container seems to be gone. Each value is the start of the [Grace] period.
	unowned map[netip.Addr]time.Time
}

// HasNetns reports whether a pod's network namespace still exists. If in doubt, it returns false. For example, a
// path like /proc/PID/ns/net proves nothing, because another process may have reused the PID.
func (o Owner) HasNetns() bool {
	if o.Netns == "" || strings.HasPrefix(o.Netns, "/proc/") {
		return false
	}
	_, err := os.Stat(o.Netns)
	return err == nil
}

// Collect releases the addresses of containers that no longer exist, and returns these addresses. The argument has the
// IDs of the containers that Nomad lists as active.
func (c *Collector) Collect(live map[string]bool) (released []netip.Addr, err error) {
	err = c.Store.locked(func() error {
		entries, err := c.Store.entries()
		if err != nil {
			return err
		}
		now := c.Store.now()
		since := map[netip.Addr]time.Time{}
		for _, e := range entries {
			// Keep the address if Nomad lists the container, or if its network namespace exists. When a job is deleted
			// (purged), Nomad stops listing its containers, but they may still run.
			if live[e.Owner.Container] || e.Owner.HasNetns() {
				continue
			}
			first, seen := c.unowned[e.Address]
			if !seen || e.Since.After(first) { // newly missing, or reassigned since the last call
				first = now
			}
			if now.Sub(first) < Grace {
				since[e.Address] = first
				continue
			}
			if err := c.Store.release(e.Address); err != nil {
				return err
			}
			released = append(released, e.Address)
		}
		c.unowned = since
		return nil
	})
	return released, err
}
