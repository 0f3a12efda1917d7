package agents

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/heldclaims"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// restartGap is how long an allocation counts as active after a container has ended. Nomad restarts it in that time.
const restartGap = 5 * time.Second

// reservations has what the agent of one client has reported, by allocation. [Agents.mu] guards it.
type reservations map[string]*reservation

type reservation struct {
	heldclaims.Record
	// busy has the containers that run or sleep, and idleSince is when the last one has ended.
	busy      map[string]bool
	idleSince time.Time
}

func (all reservations) apply(c agentapi.Change) {
	allocation := podruns.Allocation(c.Container)
	if c.Run == nil {
		delete(all, allocation)
		return
	}
	if c.Reservation != nil {
		all[allocation] = &reservation{Record: *c.Reservation, busy: map[string]bool{}, idleSince: time.Now()}
	}
	switch r := all[allocation]; {
	case r == nil:
	case c.Run.Running() || c.Run.Sleeper != "":
		r.busy[c.Container] = true
	case r.busy[c.Container]:
		delete(r.busy, c.Container)
		r.idleSince = time.Now()
	}
}

// Reservations returns the last reports of all agents, as far as wanted returns true for them.
func (a *Agents) Reservations(wanted func(client string, r *heldclaims.Record) bool) (reports []heldclaims.Report) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for client, all := range a.reservations {
		for allocation, r := range all {
			if wanted(client, &r.Record) {
				active := len(r.busy) > 0 || time.Since(r.idleSince) < restartGap
				reports = append(reports, heldclaims.Report{Record: r.Record, Client: client, Allocation: allocation, Active: active})
			}
		}
	}
	return reports
}

// KeepReservation gives the agent the reservation of a pod. It does nothing for an agent that cannot keep one, and
// fails at once if the agent is not connected.
func (a *Agents) KeepReservation(ctx context.Context, p Pod, r heldclaims.Record) error {
	body, err := json.Marshal(r)
	if err := errors.Join(err, a.connected(p.Client)); err != nil {
		return err
	}
	return unlessOld(a.discard(
		a.doIf(ctx, p.Client, agentversion.Reservations, http.MethodPut, heldclaims.Path, p.query(), bytes.NewReader(body))))
}
