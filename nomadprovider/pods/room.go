package pods

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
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
func (c *Controller) awaitRoom(ctx context.Context, p *pass.Pass, why string) (time.Duration, error) {
	c.queue.waitForClients(p.Pod.UID)
	c.once.Event(p.Pod, podevents.Client, corev1.EventTypeWarning, pass.ReasonUnplaced,
		"No Nomad client can run the pod: "+why)
	facts := p.Facts()
	facts.Unplaced = why // starts the placementTimeout of a burst pod
	facts.Waiting = &corev1.ContainerStateWaiting{Reason: pass.ReasonCreating, Message: why}
	// Try again later, too, because a pod may have left since the pods were counted.
	return time.Minute, c.status.Patch(ctx, p, translate.Status(p.Pod, nil, facts))
}

// beyondCapacity names a resource of which a pod requests more than the client of its Node has. kube-scheduler has not
// sent such a pod, and would send no other while it waits. So it fails as on a kubelet, unless it would be replaced.
func (c *Controller) beyondCapacity(p *pass.Pass) corev1.ResourceName {
	client, _ := c.Fleet.Client(p.Profile.Client)
	if client.ID == "" || metav1.GetControllerOfNoCopy(p.Pod) != nil {
		return ""
	}
	switch all, requests := fleet.Allocatable(client, &p.Profile), fleet.RequestsOf(p.Pod); {
	case requests.MilliCPU > all.Cpu().MilliValue():
		return corev1.ResourceCPU
	case requests.Memory > all.Memory().Value():
		return corev1.ResourceMemory
	}
	return ""
}

// sharing connects the controller with package room. It implements [room.Pods].
type sharing struct{ *Controller }

func (s sharing) Profiles() (list []translate.NodeProfile) {
	for _, n := range s.pods.inOrder {
		list = append(list, n.Profile())
	}
	return list
}

func (s sharing) Refuse(node string) { s.Refused(node) }

func (s sharing) LocalClaims(pod *corev1.Pod) (names []string) {
	claims := s.objects.Claims(pod)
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

func (s sharing) Resubmit(client string) (rivals bool) {
	for _, uid := range s.jobs.UIDs() {
		entry, registered := s.jobs.Get(uid)
		if !registered || len(entry.Allocs) > 0 || entry.Job.Stopped {
			continue
		}
		if pod := s.pods.get(uid); pod != nil {
			if missing, outdated := s.compare(pod, entry); outdated {
				rivals = rivals || slices.Contains(missing, client)
				s.queue.Add(uid)
			}
		}
	}
	return rivals
}

// avoid keeps a new job off the clients whose room is promised to other pods.
func (s sharing) avoid(p *pass.Pass, job *api.Job) {
	if s.Room == nil {
		return
	}
	clients := s.Room.Handovers.Avoid(p.Pod, &p.Profile)
	s.avoided.Swap(p.Pod.UID, &clients)
	for _, id := range clients {
		job.Constrain(room.Avoiding(id))
	}
}

// compare reports whether an unplaced job avoids other clients than it should, and which ones it fails to avoid.
func (s sharing) compare(pod *corev1.Pod, entry allocs.Entry) (missing []string, outdated bool) {
	if s.Room == nil {
		return nil, false
	}
	profile, avoided := s.pods.profile(pod), s.avoided.Get(pod.UID)
	if missing = s.Room.Handovers.Avoid(pod, &profile); avoided == nil { // the job of an earlier leader or try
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

// avoidsClient reports whether Nomad has excluded a client because of [sharing.avoid].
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
func (s sharing) keepsRoom(pod *corev1.Pod, entry allocs.Entry, last bool) bool {
	if s.Room == nil || pod == nil || pod.DeletionTimestamp == nil || entry.Job.Stopped || len(live(entry)) == 0 {
		return false
	}
	return s.Room.Handovers.Waits(room.Leaver{Pod: pod, Node: s.pods.profile(pod), Client: live(entry)[0].NodeID, Last: last}, s)
}
