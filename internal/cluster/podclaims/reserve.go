package podclaims

import (
	"context"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A pod reserves its claims in two steps, by the rules of package reservation:
//  1. Before it gets a job. This step is only in memory, and gives the job the right client.
//  2. When Nomad has placed the job. This step is stored (store.go), and only then does the agent get the pod's
//     files, without which nothing starts. It is undone only in release.go.
//
// The second step alone keeps writers apart. If it fails, the pod gets a new job.

// retry is how often the Keeper looks at a reservation whose end causes no event.
const retry = 2 * time.Second

// NeedsFiles reports whether a job cannot start without the pod's files. Containers of the first layout can, so they
// keep the reservation of the first step.
func NeedsFiles(job allocs.Job, vm bool) bool { return vm || job.Layout >= translate.LayoutInputs }

// holder returns the reservation that a pod needs.
func (k *Keeper) holder(p Pod) (h reservation.Holder, usable bool) {
	h, usable = reservationOf(p, k.Claims(p.Pod))
	return h.WithWrites(k.Admitted(p.Pod)), usable
}

func reservationOf(p Pod, claims map[string]translate.Claim) (h reservation.Holder, usable bool) {
	h, usable = reservation.OfPod(p.Pod, p.VM, claims)
	if p.Address.IsValid() {
		h.Uses = append(h.Uses, reservation.UseOfAddress(p.Address))
	}
	if p.VM {
		h.Uses = append(h.Uses, cardOf(p, claims).Uses()...)
	}
	return h, usable
}

// Card returns what a pod needs of a LAN. It is zero unless the pod is a VM.
func (k *Keeper) Card(p Pod) reservation.Card {
	if !p.VM {
		return reservation.Card{}
	}
	return cardOf(p, k.Claims(p.Pod))
}

func cardOf(p Pod, claims map[string]translate.Claim) reservation.Card {
	var lans []translate.LAN
	if p.Profile != nil {
		lans = p.Profile.HostAccess.LANs
	}
	return reservation.CardOf(p.Pod, p.Fixed, claims, lans)
}

// Check returns whether and where a pod without an allocation may run. It is requeued when that can change.
func (k *Keeper) Check(p Pod) (reservation.Holder, reservation.Verdict) {
	if !reservation.HasClaims(p.Pod) {
		return reservation.Holder{}, reservation.Verdict{}
	}
	k.Await(p.UID)
	h, _ := k.holder(p)
	v := k.awaited(h)
	if !v.Wait {
		v = k.Ledger.Check(h)
	}
	if !v.Wait && v.Other.UID != "" {
		v.Wait = !k.Fleet.Takes(v.Client, p.Profile)
	}
	if h.Client = v.Client; v.Client == "" {
		h.Client = p.Profile.Client
	}
	return h, v
}

// Reserve takes the first step with the result of [Keeper.Check]. It fails if another pod was faster.
func (k *Keeper) Reserve(h reservation.Holder) bool {
	if h.UID == "" {
		return true
	}
	k.update(h.UID, func(r *record) { r.pin = &h.Client })
	v := k.Ledger.Reserve(h)
	return !v.Wait && v.Client == h.Client
}

// Wait records why a pod gets no job, and returns the message for its status.
func (k *Keeper) Wait(p Pod, v reservation.Verdict) (message string, retryAfter time.Duration) {
	foreign := v.Other.Foreign.Cluster != ""
	if v.Other.Allocation != "" && v.Other.UID != p.UID && !foreign {
		k.Enqueue(v.Other.UID) // its client may be back, or an operator may have deleted its record
	}
	if _, gone := k.Fleet.Client(v.Other.Client); gone && v.Other.Allocation != "" || foreign || k.inRollCall() {
		retryAfter = retry
	}
	message = k.explain(p.Pod, v)
	k.Events.FailedMount(p.Pod, message)
	return message, retryAfter
}

// explain returns why a pod waits, and what would end that.
func (k *Keeper) explain(pod *corev1.Pod, v reservation.Verdict) string {
	text, other := v.Reason+k.location(v.Other), k.Pod(v.Other.UID)
	if other == nil || other.DeletionTimestamp != nil || strings.Contains(text, " run: ") {
		return text // the other pod is leaving, or its client needs an operator
	}
	return text + advice(pod, v)
}

// location continues a sentence about a holder with its client, and with what an operator can do.
func (k *Keeper) location(h reservation.Holder) string {
	switch client, gone := k.Fleet.Client(h.Client); {
	case h.UID == "":
		return ""
	case h.Client == "" && h.Allocation != "":
		return ", whose job and client Nomad no longer has. The events of that pod have the fix"
	case h.Client == "":
		return ", which Nomad has not placed yet"
	case h.Foreign.Cluster != "" && !fleet.Unreachable(client):
		return fmt.Sprintf(" on Nomad client %s. If that cluster is gone, run: nomad job stop -namespace=%s %s",
			client.Name, h.Foreign.Namespace, translate.JobID(h.Foreign.Cluster, h.UID))
	case gone && !k.Fleet.Purged(h.Client) && h.Portable() && h.Allocation != "":
		return fmt.Sprintf(" on client %s, which Nomad no longer has. If the machine is off for good, run: "+
			"nomad var purge -namespace=%s %s", h.Client, k.record(h.UID).namespace, h.Path(k.Cluster))
	case client.ID == "":
		return ""
	case fleet.Unreachable(client):
		return fmt.Sprintf(" on Nomad client %s, which is unreachable. If the machine is off for good, run: %s",
			client.Name, fleet.DeclareGone(client.ID))
	case client.Agent == "" && !client.Eligible:
		return fmt.Sprintf(" on Nomad client %s, where no agent runs that could release it. To start the agent, run: "+
			"nomad node eligibility -enable %s", client.Name, client.ID)
	default:
		return " on Nomad client " + client.Name + k.orphaned(h)
	}
}

// orphaned continues a sentence about a holder whose job has outlived its pod. That can last for orphanGuard.
func (k *Keeper) orphaned(h reservation.Holder) string {
	job := k.Entry(h.UID).Job
	if job.ID == "" || job.Stopped || k.Pod(h.UID) != nil {
		return ""
	}
	return fmt.Sprintf(". That pod no longer exists. To stop it now, run: nomad job stop -namespace=%s %s",
		job.Namespace, job.ID)
}

// Next is what the controller must do with a pod's job.
type Next int

const (
	// Hold means that the pod must not get its files.
	Hold Next = iota
	// Proceed lets the pod run.
	Proceed
	// Withdraw means that the pod needs a new job.
	Withdraw
	// Later is like Hold, but no event requeues the pod.
	Later
)

func proceedIf(ok bool) Next {
	if ok {
		return Proceed
	}
	return Hold
}

// Sync takes the second step for a pod with a job.
func (k *Keeper) Sync(ctx context.Context, p Pod) (_ Next, err error) {
	uid := p.UID
	if !reservation.HasClaims(p.Pod) {
		return Proceed, nil
	}
	if p.Alloc == nil {
		if p.Entry.Unplaced != "" && k.pinOutdated(p) {
			return Withdraw, nil
		}
		return Proceed, nil
	}
	started := p.MayHaveRun || translate.AllocID(&p.Status) == p.Alloc.ID
	h, _ := k.Ledger.Get(uid)
	switch {
	case h.Allocation == p.Alloc.ID:
		return proceedIf(started || k.record(uid).stored), nil // otherwise, Keep has failed, and is retried
	case p.Alloc.ClientTerminalStatus():
		return Proceed, nil
	case h.Allocation != "" || !k.Watch(p.Pod):
		return Hold, nil // Keep or Watch requeues the pod
	}
	h, usable := k.holder(p)
	h.Client, h.Allocation = p.Alloc.NodeID, p.Alloc.ID
	if started {
		k.Ledger.Adopt(h)
	} else if k.awaited(h).Wait {
		return Later, nil
	} else if !usable || k.Ledger.Reserve(h).Wait {
		return Withdraw, nil
	}
	k.place(uid, placed{namespace: p.Entry.Job.Namespace})
	err = k.store(ctx, h)
	return proceedIf(err == nil), err
}

// pinOutdated reports whether a job that Nomad cannot place requires another client than a new job would. A new leader
// does not know, and so replaces the job once.
func (k *Keeper) pinOutdated(p Pod) bool {
	if !k.Watch(p.Pod) {
		return false
	}
	h, v := k.Check(p)
	if v.Reason != "" {
		k.Events.FailedMount(p.Pod, k.explain(p.Pod, v))
	}
	if _, usable := k.holder(p); v.Wait || !usable || p.Profile.Client != "" {
		return false
	}
	pin := k.record(p.UID).pin
	return pin == nil || *pin != h.Client
}
