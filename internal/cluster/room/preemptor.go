package room

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	utilcache "k8s.io/apimachinery/pkg/util/cache"
	"k8s.io/client-go/tools/record"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/jobsize"
)

const (
	// preemptionPause is the time between two tries for a pod.
	preemptionPause = 5 * time.Second
	// enoughChoices is the number of clients after which the search ends, if one of them violates no budget.
	enoughChoices = 10
)

// preemptor ends pods of lower priority for a pod that is stuck on its Node.
type preemptor struct {
	asNode    connect.NodeClients
	plans     planner
	fleet     *fleet.Fleet
	usage     *nomadclients.Usage
	handovers *Handovers
	recorder  record.EventRecorder
	log       hclog.Logger
	tried     *utilcache.Expiring // by pod
}

func newPreemptor(o Options, plans planner, handovers *Handovers) *preemptor {
	return &preemptor{o.AsNode, plans, o.Fleet, o.Usage, handovers, o.Recorder, o.Log, utilcache.NewExpiring()}
}

func (r *preemptor) pass(ctx context.Context, w *world, stuck []*pod) {
	served := turns{}
	for _, p := range stuck {
		if _, tried := r.tried.Get(p.UID); tried || w.budgets == nil || !p.mayPreempt() || served.over(p) {
			continue
		}
		open, n := r.handovers.open(), w.nodes[p.Spec.NodeName]
		places := slices.DeleteFunc(slices.Clone(n.places), func(at *place) bool {
			return !slices.ContainsFunc(at.tenants, func(t tenant) bool { return t.priority < p.priority }) ||
				!at.client.Ready() || r.fleet.HasDiskPressure(at.client.ID) && !fleet.Critical(p.Pod)
		})
		if r.tried.Set(p.UID, true, preemptionPause); len(places) == 0 {
			continue
		}
		served.take(p)
		if err := r.preempt(ctx, w, p, places, open); err != nil && ctx.Err() == nil {
			r.log.Warn("making room for a pod failed, retrying", "pod", p.Namespace+"/"+p.Name, "error", err)
		}
	}
}

func (r *preemptor) preempt(ctx context.Context, w *world, p *pod, places []*place, open []handover) error {
	n := w.nodes[p.Spec.NodeName]
	job, err := r.plans.job(ctx, p, n)
	if job == nil {
		return err
	}
	var choices []choice
	for _, at := range places {
		c, ok, err := r.chooseAt(ctx, w, p, job, at, open)
		if err != nil {
			return err
		}
		if ok && (len(c.victims) == 0 || r.handovers.mayOpen(p, at.client.ID)) {
			choices = append(choices, c)
		}
		if len(choices) >= enoughChoices && slices.MinFunc(choices, better).violations == 0 {
			break
		}
	}
	if len(choices) == 0 {
		return nil
	}
	best := slices.MinFunc(choices, better)
	leavers := slices.Concat(best.victims, best.ending)
	if len(best.victims) == 0 {
		return nil
	}
	if !reflect.DeepEqual(best.at.byPod, sumByPod(r.usage.On(best.at.client.ID))) { // the dry runs have seen another state
		r.tried.Delete(p.UID)
		return nil
	}
	// If Nomad has placed the pod meanwhile, the dry runs have counted it twice.
	if job, err = r.plans.job(ctx, p, n); job == nil {
		return err
	}
	cancel := r.handovers.promise(p, best.at, leavers)
	for _, v := range best.victims {
		if err := r.end(ctx, v.Pod, p, best.at); err != nil {
			cancel()
			return fmt.Errorf("preempt pod %s/%s: %w", v.Namespace, v.Name, err)
		}
	}
	return nil
}

// chooseAt finds the victims on a client. Nomad must agree that the job would fit if it were smaller by their room.
func (r *preemptor) chooseAt(
	ctx context.Context, w *world, p *pod, job *api.Job, at *place, open []handover,
) (c choice, ok bool, err error) {
	need := jobsize.OfGroup(job.TaskGroups[0])
	var promised []types.UID
	for _, h := range open {
		if h.client != at.client.ID {
			continue
		}
		heir := cmp.Or(h.heir, h.like)
		if _, placed := at.byPod[heir.UID]; !h.isFor(p.Pod) && (h.heir == nil || !placed) {
			need = need.Plus(heir.need(&h.node))
		}
		promised = append(promised, h.leavers...)
	}
	for _, uid := range promised {
		need = need.Minus(at.byPod[uid])
	}
	if promised != nil {
		job = without(job, Avoiding(at.client.ID))
	}
	c, ok = choose(p, at, w.budgets, promised, func(freed jobsize.Size) bool {
		rest := need.Minus(freed)
		if err != nil || !at.free.Covers(rest) {
			return false
		}
		var failure *api.AllocationMetric
		if failure, err = r.plans.try(ctx, job, at.client.ID, rest); failure == nil {
			return err == nil
		}
		// A dry run has some of each resource even if none is needed, and it names only the first that is short. The disk
		// is the last, and a hold takes it.
		short := failure.DimensionExhausted
		return short[assume.ShortOfCPU] > 0 && rest.MHz <= 0 && (rest.MemoryMB <= 0 || r.usage.AllNamespaces()) ||
			short[assume.ShortOfMemory] > 0 && rest.MemoryMB <= 0 ||
			short[assume.ShortOfDisk] > 0 && (rest.DiskMB <= 0 || promised != nil)
	})
	// A hold that is ending must not make a pod preempt for the disk.
	stale := promised == nil && slices.ContainsFunc(r.usage.On(at.client.ID), func(a nomadclients.Allocation) bool {
		return nomadclients.IsHold(a.Job)
	})
	return c, ok && !stale, err
}

// end deletes a victim as kube-scheduler does. The event does not name the preemptor, which can be another tenant's.
func (r *preemptor) end(ctx context.Context, victim *corev1.Pod, by *pod, at *place) error {
	patch, err := json.Marshal(map[string]any{
		"metadata": map[string]types.UID{"uid": victim.UID},
		"status": corev1.PodStatus{Conditions: []corev1.PodCondition{{
			Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: corev1.PodReasonPreemptionByScheduler,
			Message: "nomad-kubelet: preempting to make room for a pod of higher priority", LastTransitionTime: metav1.Now(),
		}}},
	})
	if err != nil {
		return err
	}
	pods := r.asNode[victim.Spec.NodeName].CoreV1().Pods(victim.Namespace)
	if _, err = pods.Patch(ctx, victim.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "status"); err == nil {
		err = pods.Delete(ctx, victim.Name, *metav1.NewPreconditionDeleteOptions(string(victim.UID)))
	}
	if err == nil {
		r.recorder.Eventf(victim, corev1.EventTypeNormal, "Preempted", "Preempted by pod %s on Nomad client %s",
			by.UID, at.client.Name)
	} else if !apierrors.IsNotFound(err) {
		return err
	}
	return nil
}
