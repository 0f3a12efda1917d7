package room

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	utilcache "k8s.io/apimachinery/pkg/util/cache"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/jobsize"
)

const (
	// moveDelay is how long another Node must have room. In that time, waiting jobs and pods take what they can use.
	moveDelay = 5 * time.Second
	// moveRetry is when a pod is tried again that Nomad or its Job has not let move.
	moveRetry = 30 * time.Second
	// longestPause limits the pause after which a workload's new pods move again from the same Node.
	longestPause = 30 * time.Minute
)

// Movable reports whether a pod is stuck, and its controller is known to replace it on any Node.
func Movable(p *corev1.Pod) bool { return IsStuck(p) && (isReplica(p) || kindOf(p) == ofJob) }

// isReplica reports whether it costs nothing to replace a pod that has not started.
func isReplica(p *corev1.Pod) bool {
	return slices.Contains([]string{"apps/v1 ReplicaSet", "apps/v1 StatefulSet", "v1 ReplicationController"}, kindOf(p))
}

const ofJob = "batch/v1 Job"

func kindOf(p *corev1.Pod) string {
	owner := ptr.Deref(metav1.GetControllerOfNoCopy(p), metav1.OwnerReference{})
	return owner.APIVersion + " " + owner.Kind
}

// mover evicts a pod that is stuck on the Node of a client, if its replacement could run on another Node.
type mover struct {
	kube      kubernetes.Interface
	asNode    connect.NodeClients
	plans     planner
	pods      Pods
	handovers *Handovers
	recorder  record.EventRecorder
	log       hclog.Logger

	stuck map[types.UID]stay
	// streaks has a [streak] for each [origin].
	streaks *utilcache.Expiring
}

// stay is the history of a stuck pod. roomSince is zero while no other Node has room.
type stay struct{ seen, roomSince, notBefore time.Time }

type origin struct {
	owner types.UID
	node  string
}

// streak is a series of moves. kube-scheduler has rules that the mover lacks, so a replacement can come back.
type streak struct {
	first, last time.Time
	pause       time.Duration
}

func newMover(o Options, plans planner, pods Pods, handovers *Handovers) *mover {
	return &mover{o.Kube, o.AsNode, plans, pods, handovers, o.Recorder, o.Log, nil, utilcache.NewExpiring()}
}

// pass returns the stuck pods that are not about to move.
func (m *mover) pass(ctx context.Context, w *world) (staying []*pod) {
	before, taken, served := m.stuck, map[*place]jobsize.Size{}, turns{}
	m.stuck = map[types.UID]stay{}
	for _, p := range w.stuck {
		from := w.nodes[p.Spec.NodeName]
		s, known := before[p.UID]
		if !known {
			s.seen = w.now
		}
		var targets []*place
		var regular bool // its room is unknown
		if from.profile.Client != "" && from.object != nil && Movable(p.Pod) && !served.over(p) &&
			!w.now.Before(s.notBefore) && !m.pauses(p, s, w.now) && len(m.pods.LocalClaims(p.Pod)) == 0 {
			targets = slices.DeleteFunc(slices.Clone(w.single), func(at *place) bool {
				return at.node == from || at.bound.pods >= int64(at.profile.PodsPerClient) ||
					!at.left.Minus(taken[at]).Covers(p.need(&at.profile)) || !p.matches(at.object)
			})
			regular = kindOf(p.Pod) != ofJob && slices.ContainsFunc(w.regular, p.matches)
		}
		if len(targets) == 0 {
			staying = append(staying, p)
		} else {
			taken[targets[0]] = taken[targets[0]].Plus(p.need(&targets[0].profile))
		}
		switch {
		case len(targets) == 0 && !regular, isHeir(m.handovers.open(), p.Pod):
			s.roomSince = time.Time{}
		case s.roomSince.IsZero():
			s.roomSince = w.now
		case w.now.Sub(s.roomSince) >= moveDelay:
			served.take(p)
			if !m.try(ctx, p, s, from, targets, regular, w.now) {
				s.notBefore = w.now.Add(moveRetry)
			}
		}
		m.stuck[p.UID] = s
	}
	return staying
}

func originOf(p *pod) origin {
	if kindOf(p.Pod) == ofJob { // its failures add up over all Nodes
		return origin{owner: metav1.GetControllerOfNoCopy(p).UID}
	}
	return origin{metav1.GetControllerOfNoCopy(p).UID, p.Spec.NodeName}
}

// pauses reports whether a pod must wait because of earlier moves. A Job must have counted the last one.
func (m *mover) pauses(p *pod, s stay, now time.Time) bool {
	x, _ := m.streaks.Get(originOf(p))
	k, _ := x.(streak)
	return now.Sub(k.last) < k.pause && (kindOf(p.Pod) == ofJob || s.seen.After(k.first) && !now.Equal(k.last))
}

// try takes the next step to move a pod. It reports whether another follows.
func (m *mover) try(ctx context.Context, p *pod, s stay, from *node, targets []*place, regular bool, now time.Time) bool {
	ok, err := m.allowed(ctx, p, from, targets, regular)
	if ok {
		if m.pods.Refuse(from.profile.Name); !tainted(from.object, nodelabels.TaintRefused) {
			return true
		}
		err = m.asNode.Evict(ctx, p.Pod)
	}
	if err != nil && ctx.Err() == nil {
		m.log.Warn("moving a pod to another Node failed, retrying", "pod", p.Namespace+"/"+p.Name, "error", err)
	}
	if !ok || err != nil {
		return false
	}
	m.recorder.Eventf(p.Pod, corev1.EventTypeNormal, "Rescheduled",
		"Evicted before its start: Nomad client %s cannot run the pod, and another Node may", from.places[0].client.Name)
	k := streak{first: now, pause: moveDelay}
	if x, known := m.streaks.Get(originOf(p)); known {
		if k = x.(streak); s.seen.After(k.first) && !now.Equal(k.last) {
			k.pause = min(2*k.pause, longestPause)
		}
	}
	k.last = now
	m.streaks.Set(originOf(p), k, 2*k.pause+time.Minute)
	return false
}

func tainted(n *corev1.Node, key string) bool {
	return slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Key == key })
}

// allowed asks the pod's Job and Nomad.
func (m *mover) allowed(ctx context.Context, p *pod, from *node, targets []*place, regular bool) (bool, error) {
	if kindOf(p.Pod) == ofJob {
		owner, err := m.kube.BatchV1().Jobs(p.Namespace).Get(ctx, metav1.GetControllerOfNoCopy(p).Name, metav1.GetOptions{})
		if err != nil || !bears(owner) {
			return false, err
		}
	}
	job, err := m.plans.job(ctx, p, from)
	if job == nil { // the other causes, such as limits, apply to all Nodes
		return err == nil && tainted(from.object, corev1.TaintNodeDiskPressure), err
	}
	job = without(job, api.NewConstraint(clientID, "=", from.profile.Client))
	for _, at := range targets {
		job.NodePool = &at.profile.NodePool
		if failure, err := m.plans.try(ctx, job, at.client.ID, p.need(&at.profile)); failure == nil {
			return err == nil, err
		}
	}
	return regular, nil
}

// bears reports whether a Job can lose a pod: it ignores disruptions, or keeps at least half of its retries.
func bears(job *batchv1.Job) bool {
	if job.Spec.Template.Spec.NodeName != "" {
		return false // the next pod would get the same Node
	}
	if policy := job.Spec.PodFailurePolicy; policy != nil && len(policy.Rules) > 0 {
		first := policy.Rules[0] // any other rule could match before, and fail the Job
		return first.Action == batchv1.PodFailurePolicyActionIgnore && slices.Contains(first.OnPodConditions,
			batchv1.PodFailurePolicyOnPodConditionsPattern{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue})
	}
	limit := ptr.Deref(job.Spec.BackoffLimitPerIndex, ptr.Deref(job.Spec.BackoffLimit, 0))
	return job.Status.Failed < limit/2
}
