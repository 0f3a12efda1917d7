package podclaims

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podagents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/heldclaims"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
)

// The agent keeps a copy of each reservation, because Nomad can lose its Variables while the containers run. A leader
// adds the copies of its own cluster to the ledger. Those of other clusters count while their containers are active.

// rollCall is how long a new leader waits for the agent of a ready client. Afterwards, the agent holds what Variables,
// jobs and pods say.
const rollCall = 15 * time.Second

// Tell gives the agent the reservation of a pod, unless it has that. Call it before the agent gets the pod's files.
func (k *Keeper) Tell(ctx context.Context, p Pod, to agents.Pod) error {
	h, _ := k.Ledger.Get(p.UID)
	swap := func(now bool) (old bool) {
		k.Mounts.Sent.Update(p.UID, to.Allocation, func(r *podagents.Record) { old, r.Reservation = r.Reservation, now })
		return old
	}
	// Record it first, so that a new connection of the agent during the request makes it due again.
	if h.Allocation != to.Allocation || len(h.Uses) == 0 || swap(true) {
		return nil
	}
	data, _ := json.Marshal(h) // has only plain fields
	record := heldclaims.Record{Cluster: k.Cluster, Namespace: p.Entry.Job.Namespace, Holder: data}
	if err := k.Agents.KeepReservation(ctx, to, record); err != nil {
		swap(false)
		return fmt.Errorf("reserve the pod's claims on its client: %w", err)
	}
	return nil
}

// ours reports whether this process would see the job of a record.
func (k *Keeper) ours(r *heldclaims.Record) bool {
	return r.Cluster == k.Cluster && slices.Contains(k.Namespaces, r.Namespace)
}

// holderOf decodes a report. A machine that was reinstalled reports its old allocations under its new ID.
func holderOf(r heldclaims.Report) (h reservation.Holder, ok bool) {
	ok = json.Unmarshal(r.Holder, &h) == nil && h.UID != ""
	for i, u := range h.Uses {
		if u.Kind == reservation.Local {
			h.Uses[i].Client = r.Client
		}
	}
	h.Client, h.Allocation = r.Client, r.Allocation
	return h, ok
}

// Foreign is [reservation.Ledger.Foreign].
func (k *Keeper) Foreign() (holders []reservation.Holder) {
	for _, r := range k.Agents.Reservations(func(_ string, r *heldclaims.Record) bool { return !k.ours(r) }) {
		if h, ok := holderOf(r); ok && r.Active {
			h.Foreign = reservation.Foreign{Cluster: r.Cluster, Namespace: r.Namespace}
			holders = append(holders, h)
		}
	}
	return holders
}

// Hear adds the reservations that the agent of a client has reported. Call it after each new connection.
func (k *Keeper) Hear(client string) {
	if !k.Ledger.Complete() {
		return
	}
	for _, r := range k.Agents.Reservations(func(id string, r *heldclaims.Record) bool { return id == client && k.ours(r) }) {
		h, ok := holderOf(r)
		ended := func(a *api.Allocation) bool { return a.ID == r.Allocation && a.ClientTerminalStatus() }
		if !ok || slices.ContainsFunc(k.Entry(h.UID).Allocs, ended) {
			continue
		}
		if k.Ledger.Learn(k.withWrites(h), func() { k.place(h.UID, placed{namespace: r.Namespace}) }) {
			k.Log.Info("an agent has reported a reservation that Nomad lacks", "pod", h.Pod(), "client", client)
			k.Enqueue(h.UID)
		}
	}
	k.heard.Store(client, true)
}

// awaited returns a verdict if a new leader still waits for an agent that may have one of a pod's volumes.
func (k *Keeper) awaited(h reservation.Holder) reservation.Verdict {
	if !k.inRollCall() {
		return reservation.Verdict{}
	}
	for _, client := range k.Fleet.Clients() {
		mayHave := slices.ContainsFunc(h.Uses, func(u reservation.Use) bool {
			return u.Client == client.ID || u.Client == "" && (u.Scope != reservation.Anybody || h.VM || h.OwnKernel)
		})
		switch _, heard := k.heard.Load(client.ID); {
		case heard || !mayHave:
		case k.Fleet.AgentConnected(client.ID):
			k.Hear(client.ID)
		case client.Status == api.NodeStatusReady && client.Agent != "":
			return reservation.Verdict{
				Wait: true, Reason: "the agent on Nomad client " + client.Name + " has not reported its volumes yet",
			}
		}
	}
	return reservation.Verdict{}
}

// beginRollCall is the last step before the ledger is complete.
func (k *Keeper) beginRollCall() { k.rollCallEnd.Store(new(k.Clock.Now().Add(rollCall))) }

func (k *Keeper) inRollCall() bool {
	end := k.rollCallEnd.Load()
	return end != nil && k.Clock.Now().Before(*end)
}

// hearAll calls [Keeper.Hear] for the agents that have connected before the ledger was complete.
func (k *Keeper) hearAll() {
	clients := map[string]bool{}
	k.Agents.Reservations(func(client string, _ *heldclaims.Record) bool { clients[client] = true; return false })
	for client := range clients {
		k.Hear(client)
	}
}
