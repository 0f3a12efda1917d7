package pods

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/room"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/claimvolume"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A pod that does not fit waits. Package room moves it or preempts for it, and keeps the room of pods that end.

// holdPoll is how often a deleted pod asks whether its room is safe.
const holdPoll = 100 * time.Millisecond

// awaitRoom reports that a pod waits for room on a client.
func (pl *placer) awaitRoom(ctx context.Context, p *pass.Pass, why string) (time.Duration, error) {
	pl.queue.waitForClients(p.Pod.UID)
	pl.once.Event(p.Pod, podevents.Client, corev1.EventTypeWarning, pass.ReasonUnplaced,
		"No Nomad client can run the pod: "+why)
	facts := p.Facts()
	facts.Unplaced = why // starts the placementTimeout of a burst pod
	facts.Waiting = &corev1.ContainerStateWaiting{Reason: pass.ReasonCreating, Message: why}
	// Try again later, too, because a pod may have left since the pods were counted.
	return time.Minute, pl.status.Patch(ctx, p, translate.Status(p.Pod, nil, facts))
}

// Pods and the next four methods implement [room.Pods].
func (pl *placer) Pods(node string) []*corev1.Pod { return pl.pods.on(node) }

func (pl *placer) Profiles() (list []translate.NodeProfile) {
	for _, n := range pl.pods.inOrder {
		list = append(list, n.Profile())
	}
	return list
}

func (pl *placer) Refuse(node string) { pl.refused(node) }

func (pl *placer) LocalClaims(pod *corev1.Pod) (names []string) {
	claims := pl.objects.Claims(pod)
	for _, v := range pod.Spec.Volumes {
		if v.PersistentVolumeClaim == nil {
			continue
		}
		if name := v.PersistentVolumeClaim.ClaimName; claims[name].Volume != nil && claimvolume.Of(claims[name].Volume).Client != "" {
			names = append(names, name)
		}
	}
	return names
}

func (pl *placer) Resubmit(client string) (rivals bool) {
	for _, uid := range pl.jobs.UIDs() {
		entry, registered := pl.jobs.Get(uid)
		if !registered || len(entry.Allocs) > 0 || entry.Job.Stopped {
			continue
		}
		if pod := pl.pods.get(uid); pod != nil {
			if missing, outdated := pl.compare(pod, entry); outdated {
				rivals = rivals || slices.Contains(missing, client)
				pl.queue.Add(uid)
			}
		}
	}
	return rivals
}

// avoid keeps a new job off the clients whose room is promised to other pods.
func (pl *placer) avoid(p *pass.Pass, job *api.Job) {
	if pl.room == nil {
		return
	}
	clients := pl.room.Handovers.Avoid(p.Pod, &p.Profile)
	pl.avoided.Swap(p.Pod.UID, &clients)
	for _, id := range clients {
		job.Constrain(room.Avoiding(id))
	}
}

// forgetAvoided says that it is unknown which clients the pod's job avoids.
func (pl *placer) forgetAvoided(uid types.UID) { pl.avoided.Forget(uid) }

// compare reports whether an unplaced job avoids other clients than it should, and which ones it fails to avoid.
func (pl *placer) compare(pod *corev1.Pod, entry allocs.Entry) (missing []string, outdated bool) {
	if pl.room == nil {
		return nil, false
	}
	profile, avoided := pl.pods.profile(pod), pl.avoided.Get(pod.UID)
	if missing = pl.room.Handovers.Avoid(pod, &profile); avoided == nil { // the job of an earlier leader or try
		outdated = avoidsClient(entry)
	} else {
		outdated = slices.ContainsFunc(*avoided, func(id string) bool { return !slices.Contains(missing, id) })
		missing = slices.DeleteFunc(missing, func(id string) bool { return slices.Contains(*avoided, id) })
	}
	if entry.Failure != nil && entry.Failure.NodesExhausted == 0 { // room would not help
		missing = nil
	}
	return missing, outdated || len(missing) > 0
}

// avoidsClient reports whether Nomad has excluded a client because of [placer.avoid].
func avoidsClient(entry allocs.Entry) bool {
	if k := room.Avoiding(""); entry.Failure != nil {
		for text := range entry.Failure.ConstraintFiltered {
			if strings.HasPrefix(text, k.LTarget+" "+k.Operand+" ") {
				return true
			}
		}
	}
	return false
}

// keepsRoom reports whether a deleted pod must keep its room a little longer. See [room.Leaver] for last.
func (pl *placer) keepsRoom(pod *corev1.Pod, entry allocs.Entry, last bool) bool {
	if pl.room == nil || pod == nil || pod.DeletionTimestamp == nil || entry.Job.Stopped || len(live(entry)) == 0 {
		return false
	}
	leaver := room.Leaver{Pod: pod, Node: pl.pods.profile(pod), Client: live(entry)[0].NodeID, Last: last}
	return pl.room.Handovers.Waits(leaver, pl)
}

// holdRoom is [cleanup.Cleaner.HoldRoom].
func (pl *placer) holdRoom(pod *corev1.Pod, entry allocs.Entry) time.Duration {
	if pl.keepsRoom(pod, entry, true) {
		return holdPoll
	}
	return 0
}
