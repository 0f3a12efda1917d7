package configguard

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/pager"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/claimvolume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// nomadTimeout bounds each look at Nomad. A replica must start without it, too.
const nomadTimeout = 20 * time.Second

// workloads is what depends on the configuration.
type workloads struct {
	nodes  map[string]*corev1.Node
	pods   []pod
	claims []claim

	connect func(config.Nomad) (*api.Client, error)
	// nomad is the applied connection, and clients has its clients by their ID. That is nil if Nomad does not answer.
	nomad   *api.Client
	clients map[string]*api.NodeListStub
}

// pod is an unfinished pod on a virtual Node.
type pod struct {
	name        string
	uid         types.UID
	node        *corev1.Node
	tolerations []corev1.Toleration
	// daemonSet is the template of its DaemonSet, or nil.
	daemonSet *corev1.PodSpec
	// allocation is empty until Nomad has placed the pod. The other fields are also empty if they are unknown.
	allocation, client, jobID, jobNamespace string
	// jobless is true if Nomad has confirmed that the pod has no job yet.
	jobless bool
}

func anyPod(pod) bool { return true }

// undrained is false for the pods that kubectl drain leaves behind.
func (p pod) undrained() bool { return p.daemonSet == nil || !p.node.Spec.Unschedulable }

// claim is a bound claim whose volume only Nomad's clients can use.
type claim struct {
	claimvolume.Volume
	pv *corev1.PersistentVolume
}

func (c claim) name() string {
	return "claim " + c.pv.Spec.ClaimRef.Namespace + "/" + c.pv.Spec.ClaimRef.Name
}

func (c claim) isLocal() bool { return c.Kind == claimvolume.Local }

func (g Guard) readWorkloads(ctx context.Context, applied *config.Config) (*workloads, error) {
	w := &workloads{connect: g.Connect}
	if err := w.readPods(ctx, g.Kube, applied.Site); err != nil || len(w.nodes) == 0 {
		return w, err
	}
	volumes, err := g.Kube.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{LabelSelector: applied.Site.Selector()})
	if apierrors.IsForbidden(err) { // the permission is optional
		volumes = &corev1.PersistentVolumeList{}
	} else if err != nil {
		return nil, fmt.Errorf("list the PersistentVolumes: %w", err)
	}
	for _, pv := range volumes.Items {
		v := claimvolume.Of(&pv.Spec)
		if pv.Status.Phase == corev1.VolumeBound && pv.Spec.ClaimRef != nil && (v.OnClient() || v.Kind == claimvolume.NomadCSI) {
			w.claims = append(w.claims, claim{v, &pv})
		}
	}
	if w.nomad, w.clients = w.readClients(ctx, applied.Nomad); w.clients != nil {
		w.readAllocations(ctx)
		w.readJobs(ctx, applied.Cluster)
	}
	return w, nil
}

func (w *workloads) readPods(ctx context.Context, kube kubernetes.Interface, of site.Name) error {
	nodes, err := kube.CoreV1().Nodes().List(ctx,
		metav1.ListOptions{LabelSelector: translate.Domain + "/provided-by," + of.Selector()})
	if err != nil || len(nodes.Items) == 0 {
		return err
	}
	w.nodes = map[string]*corev1.Node{}
	for _, n := range nodes.Items {
		w.nodes[n.Name] = &n
	}
	sets, err := kube.AppsV1().DaemonSets("").List(ctx, metav1.ListOptions{})
	if apierrors.IsForbidden(err) { // the permission is optional
		sets = &appsv1.DaemonSetList{}
	} else if err != nil {
		return err
	}
	templates := map[types.UID]*corev1.PodSpec{}
	for _, s := range sets.Items {
		templates[s.UID] = &s.Spec.Template.Spec
	}
	pages := pager.New(func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
		return kube.CoreV1().Pods("").List(ctx, o)
	})
	pages.PageBufferSize = 0
	unfinished := metav1.ListOptions{FieldSelector: "status.phase!=Succeeded,status.phase!=Failed"}
	return pages.EachListItem(ctx, unfinished, func(o runtime.Object) error {
		object := o.(*corev1.Pod)
		p := pod{
			name: "pod " + object.Namespace + "/" + object.Name, uid: object.UID, node: w.nodes[object.Spec.NodeName],
			tolerations: object.Spec.Tolerations, allocation: translate.AllocID(&object.Status),
		}
		if owner := metav1.GetControllerOf(object); owner != nil {
			p.daemonSet = templates[owner.UID]
		}
		// The rejected pod of a DaemonSet stays Pending, and comes back if it is deleted.
		if p.node != nil && (p.daemonSet == nil || p.allocation != "") {
			p.client = p.node.Labels[nodelabels.ClientID]
			w.pods = append(w.pods, p)
		}
		return nil
	})
}

// readClients returns no map if Nomad does not answer.
func (w *workloads) readClients(ctx context.Context, to config.Nomad) (*api.Client, map[string]*api.NodeListStub) {
	nomad, err := w.connect(to)
	if err != nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, nomadTimeout)
	defer cancel()
	list, _, err := nomad.Nodes().List((&api.QueryOptions{}).WithContext(ctx))
	if err != nil {
		return nil, nil
	}
	clients := map[string]*api.NodeListStub{}
	for _, c := range list {
		clients[c.ID] = c
	}
	return nomad, clients
}

func (w *workloads) readAllocations(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, nomadTimeout)
	defer cancel()
	q := &api.QueryOptions{
		Namespace: api.AllNamespacesNamespace, Params: map[string]string{"task_states": "false"}, Filter: `JobID matches "^k8s-"`,
	}
	list, _, _ := w.nomad.Allocations().List(q.WithContext(ctx)) // a pod with an unknown client counts as affected
	byID := map[string]*api.AllocationListStub{}
	for _, a := range list {
		byID[a.ID] = a
	}
	for i := range w.pods {
		if p := &w.pods[i]; byID[p.allocation] != nil {
			a := byID[p.allocation]
			p.client, p.jobID, p.jobNamespace = cmp.Or(p.client, a.NodeID), a.JobID, a.Namespace
		}
	}
}

func (w *workloads) readJobs(ctx context.Context, cluster string) {
	ctx, cancel := context.WithTimeout(ctx, nomadTimeout)
	defer cancel()
	q := &api.QueryOptions{Namespace: api.AllNamespacesNamespace, Prefix: translate.JobIDPrefix(cluster)}
	list, _, err := w.nomad.Jobs().List(q.WithContext(ctx))
	jobs := map[string]bool{}
	for _, j := range list {
		jobs[j.ID] = true
	}
	for i, p := range w.pods {
		w.pods[i].jobless = err == nil && p.allocation == "" && !jobs[translate.JobID(cluster, p.uid)]
	}
}

// podsOf names the selected pods of virtual nodes.
func (w *workloads) podsOf(selected func(pod) bool, nodes ...config.VirtualNode) (names []string) {
	for _, p := range w.pods {
		if slices.ContainsFunc(nodes, func(vn config.VirtualNode) bool { return vn.HasNode(p.node.Name) }) && selected(p) {
			names = append(names, p.name)
		}
	}
	return names
}

// claimsOf names the selected claims that pods of the virtual nodes can use.
func (w *workloads) claimsOf(selected func(claim) bool, nodes ...config.VirtualNode) (names []string) {
	for _, c := range w.claims {
		if slices.ContainsFunc(nodes, func(vn config.VirtualNode) bool { return w.serves(c, vn, vn) }) && selected(c) {
			names = append(names, c.name())
		}
	}
	return names
}
