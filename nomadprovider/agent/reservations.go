package agent

import (
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"path/filepath"

	"github.com/moby/sys/atomicwriter"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/heldclaims"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

func (r *runs) reservationFile(allocation string) string {
	return filepath.Join(string(r.Dir), allocation+".held")
}

// serveReservation stores the reservation of an allocation, and reports it with the allocation's containers.
func (r *runs) serveReservation(w http.ResponseWriter, q *http.Request) {
	var record heldclaims.Record
	p, err := podOf(q)
	if err := errors.Join(err, readRequest(q, &record)); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	data, _ := json.Marshal(record) // it was just decoded
	if err := atomicwriter.WriteFile(r.reservationFile(p.allocation), data, 0o600); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, c := range r.containers {
		if podruns.Allocation(name) == p.allocation {
			c.version++
		}
	}
	r.notifyLocked()
}

// addReservation adds the reservation of its allocation to a change. A stream has each one once, and sent remembers
// the allocations.
func (r *runs) addReservation(c *agentapi.Change, sent map[string]bool) {
	allocation := podruns.Allocation(c.Container)
	if c.Run == nil {
		delete(sent, allocation)
	} else if !sent[allocation] {
		var record heldclaims.Record
		data, err := os.ReadFile(r.reservationFile(allocation))
		if err == nil && json.Unmarshal(data, &record) == nil {
			c.Reservation, sent[allocation] = &record, true
		}
	}
}
