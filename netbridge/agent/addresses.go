package agent

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/fsnotify/fsnotify"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/ipam"
)

// countInterval is the minimum time between two counts of the used addresses. Each count holds the
// lock of the address store, which delays new pods.
const countInterval = 250 * time.Millisecond

// watchStore wakes the agent's main loop whenever a pod gets an address, until ctx ends. The loop then counts the
// used addresses. Periodic counts are not enough: new pods could use up all addresses between two counts.
func (a *Agent) watchStore(ctx context.Context) error {
	w, err := fsnotify.NewWatcher()
	if err == nil {
		err = w.Add(a.store.UsedDir())
	}
	if err != nil {
		return fmt.Errorf("watch address store: %w", err)
	}
	go func() {
		defer w.Close()
		for {
			select {
			case <-ctx.Done():
				return
			case e := <-w.Events:
				if e.Has(fsnotify.Create) {
					notify(a.addressAssigned, "an address was assigned")
					timeutil.Sleep(ctx, countInterval)
				}
			case err := <-w.Errors:
				a.Log.Debug("watching the address store failed", "error", err)
				notify(a.addressAssigned, "addresses may have been assigned")
			}
		}
	}()
	return nil
}

// nearlyFull reports whether at most 10% (rounded up) of the addresses in the blocks are free.
func nearlyFull(used int, blocks []netip.Prefix) bool {
	size := ipam.Capacity(blocks)
	return size > 0 && size-used <= (size+9)/10
}

// countAddresses updates the number of used addresses, and requests another block if few are left.
func (a *Agent) countAddresses() {
	entries, err := a.store.Entries()
	if err != nil {
		a.setProblem("store", err)
		return
	}
	a.setProblem("store", nil)
	a.metrics.addresses.Set(float64(len(entries)))
	if nearlyFull(len(entries), a.state.Own.CIDRs) {
		notify(a.claimSoon, "few addresses are left")
	}
}
