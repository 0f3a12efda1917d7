package pods

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/caches"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/cnipolicy"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/jobs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/perpod"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// policyInterval is the time between two checks of a pod that waits, and the least between two of all that have a job.
const policyInterval = 5 * time.Second

// policyGuard lets no pod run under a network policy that its client does not enforce. It asks the API server, and has
// no watch. So it needs no cache to be complete, and knows a kind of policy as soon as its CRD exists.
type policyGuard struct {
	// forNew and forRunning are separate, because a Finder makes one request at a time.
	forNew, forRunning *cnipolicy.Finder
	nodes              []config.VirtualNode
	recorder           record.EventRecorder
	jobs               *jobs.Jobs
	pods               *podCache
	queue              *queue
	marks              *perpod.Map[pass.Marks]
	observer           *observer

	// arrived is when a pod first asked for a job. No older answer counts, because it could lack the pod's policy.
	arrived perpod.Map[time.Time]
	// warned has the last policy of which each pod has an event. Only [policyGuard.sweep] uses it.
	warned map[types.UID]string
}

func newPolicyGuard(c *Controller) *policyGuard {
	api := c.Kube.Discovery().RESTClient()
	g := &policyGuard{
		forNew: cnipolicy.New(api), forRunning: cnipolicy.New(api), recorder: c.Recorder, jobs: c.jobs, pods: c.pods,
		queue: c.queue, marks: c.marks, observer: c.observer,
	}
	if c.Config != nil {
		g.nodes = c.Config.VirtualNodes
	}
	return g
}

// node returns the settings of a pod's virtual node, or nil.
func (g *policyGuard) node(pod *corev1.Pod) *config.VirtualNode {
	i := slices.IndexFunc(g.nodes, func(n config.VirtualNode) bool { return n.HasNode(pod.Spec.NodeName) })
	if i < 0 {
		return nil
	}
	return &g.nodes[i]
}

// labelledToIgnore reports whether a pod has the label of bursting, on a node whose bursts ignore policies.
func labelledToIgnore(pod *corev1.Pod, n *config.VirtualNode) bool {
	return n.Burst != nil && n.Burst.IgnoreNetworkPolicies && pod.Labels[caches.BurstLabel] == caches.BurstAllowed
}

// unenforced returns the policy that keeps a pod from its node, or nil. A pod's author can set the label of bursting, so
// that counts only if the operator's selectors match, too.
func unenforced(
	ctx context.Context, view *cnipolicy.View, pod *corev1.Pod, n *config.VirtualNode, network translate.NetworkMode,
) (*cnipolicy.Unenforced, error) {
	matches := func(s *metav1.LabelSelector, set labels.Set) bool {
		selector, err := metav1.LabelSelectorAsSelector(s)
		return err == nil && selector.Matches(set)
	}
	found, err := view.Unenforced(ctx, pod, network)
	if (found != nil || err != nil) && labelledToIgnore(pod, n) && matches(&n.Burst.PodSelector, pod.Labels) {
		if ns, err := view.Namespace(ctx, pod.Namespace); err != nil || matches(n.Burst.NamespaceSelector, ns.Labels) {
			return nil, err
		}
	}
	return found, err
}

// admitPolicies returns false if the pod gets no job. It then says why.
func (sr *starter) admitPolicies(ctx context.Context, p *pass.Pass) (ready bool, retry time.Duration, err error) {
	g := sr.policies
	n := g.node(p.Pod)
	if n == nil {
		return true, 0, nil
	}
	since := g.arrived.Update(p.Pod.UID, func(t *time.Time) {
		if t.IsZero() {
			*t = time.Now()
		}
	})
	found, err := unenforced(ctx, g.forNew.Since(since), p.Pod, n, p.Profile.Network)
	switch {
	case err != nil:
		fix := "repair their API"
		if apierrors.IsForbidden(err) {
			fix = "upgrade the Helm chart"
		}
		err = fmt.Errorf("cannot read the network policies that may select the pod: %s: %w", fix, err)
		sr.status.RecordSyncError(p.Pod, err)
		return false, policyInterval, errors.Join(err, sr.status.ReportWaiting(ctx, p, pass.ReasonCreating, err.Error()))
	case found != nil:
		return false, policyInterval, sr.reject(ctx, p, pass.ReasonPolicy, found.Message(n))
	}
	g.marks.Update(p.Pod.UID, func(m *pass.Marks) { m.LostPolicy = "" }) // that of an earlier job
	return true, 0, nil
}

// run follows new policies and labels until ctx ends. It takes at most a twentieth of the time.
func (g *policyGuard) run(ctx context.Context, failed func(error)) {
	for took := time.Duration(0); timeutil.Sleep(ctx, max(policyInterval, min(20*took, time.Minute))); {
		began := time.Now()
		limited, cancel := context.WithTimeout(ctx, time.Minute)
		if err := g.sweep(limited); err != nil && ctx.Err() == nil {
			failed(err)
		}
		cancel()
		took = time.Since(began)
	}
}

// sweep ends the pods that such a policy has come to select. A pod of an earlier release only gets an event, because its
// policy may be older than the upgrade. So does one that may have burst before the selectors changed. Neither is spared
// while its job waits for a client. No pod ends because of an error.
func (g *policyGuard) sweep(ctx context.Context) (failed error) {
	view, current, warned := g.forRunning.Everywhere(), g.forRunning.Current(), map[types.UID]string{}
	for _, uid := range g.jobs.UIDs() {
		pod := g.pods.get(uid)
		entry, registered := g.jobs.Get(uid)
		if pod == nil || !registered || finished(pod) || pod.DeletionTimestamp != nil || g.node(pod) == nil {
			continue
		}
		admitted, message := g.observer.admitted(pod, entry.Job), ""
		n, network := g.node(pod), admitted.Network
		waits := len(entry.Allocs) == 0 && pod.Status.Phase == corev1.PodPending
		spared := !waits && (network == "" || labelledToIgnore(pod, n))
		if network == "" && waits {
			network = n.Network
		} else if network == "" {
			network = translate.NetworkNetbridge // package policywarn has the events for NetworkPolicies
		}
		found, err := unenforced(ctx, view, admitted.Pod(pod), n, network)
		if found != nil && !spared { // the end of a pod cannot be undone
			found, err = unenforced(ctx, current, admitted.Pod(pod), n, network)
		}
		switch {
		case err != nil:
			failed, warned[uid] = err, g.warned[uid]
			continue
		case found != nil && spared:
			if warned[uid] = found.Policy; g.warned[uid] != found.Policy {
				g.recorder.Event(pod, corev1.EventTypeWarning, "NetworkPolicyNotEnforced",
					"The next pod will not start. "+found.Message(n))
			}
		case found != nil:
			message = found.Message(n)
		}
		if g.marks.Get(uid).LostPolicy != message {
			g.marks.Update(uid, func(m *pass.Marks) { m.LostPolicy = message })
			g.queue.Add(uid)
		}
	}
	g.warned = warned
	return failed
}
