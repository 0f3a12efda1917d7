package doctor

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/tools/pager"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/burst"
)

const (
	noBurst  = "pods do not burst"
	noHome   = "burst pods do not move back"
	noPolicy = "if the cluster has this kind of policy, pods do not burst"
)

// burstPermissions are the rules of deploy/kubernetes/burst/burst.yaml.
var burstPermissions = []permission{
	{resource: "pods", verbs: []string{"patch"}, breaks: noBurst, vital: true},
	{resource: "namespaces", verbs: []string{"list", "watch"}, breaks: noBurst, vital: true},
	{group: "cilium.io", resource: "ciliumnetworkpolicies", verbs: []string{"list"}, breaks: noPolicy},
	{group: "cilium.io", resource: "ciliumclusterwidenetworkpolicies", verbs: []string{"list"}, breaks: noPolicy},
	{group: "crd.projectcalico.org", resource: "networkpolicies", verbs: []string{"list"}, breaks: noPolicy},
	{group: "crd.projectcalico.org", resource: "globalnetworkpolicies", verbs: []string{"list"}, breaks: noPolicy},
	{group: "projectcalico.org", resource: "networkpolicies", verbs: []string{"list"}, breaks: noPolicy},
	{group: "projectcalico.org", resource: "globalnetworkpolicies", verbs: []string{"list"}, breaks: noPolicy},
	{group: "policy.networking.k8s.io", resource: "adminnetworkpolicies", verbs: []string{"list"}, breaks: noPolicy},
	{group: "policy.networking.k8s.io", resource: "baselineadminnetworkpolicies", verbs: []string{"list"}, breaks: noPolicy},
	{group: "policy.networking.k8s.io", resource: "clusternetworkpolicies", verbs: []string{"list"}, breaks: noPolicy},
	{group: "apps", resource: "replicasets", verbs: []string{"get"}, breaks: noHome},
	{group: "apps", resource: "statefulsets", verbs: []string{"get"}, breaks: noHome},
	{resource: "pods", namespace: burst.PlaceholderNamespace, verbs: []string{"create", "delete"}, breaks: noHome,
		perSite: true},
}

func (d *Doctor) burst(ctx context.Context, r *report.Report) {
	if slices.ContainsFunc(d.Config.VirtualNodes, func(n config.VirtualNode) bool { return n.Burst != nil }) {
		d.permissions(ctx, r, "permissions for bursting", burstPermissions)
	}
}

// topologySpread warns about workloads whose topology spread constraints include virtual nodes. kube-scheduler counts
// a virtual node as a topology domain with zero pods, even if the pods do not tolerate the node's taint
// (kubernetes/kubernetes#107464). That empty domain can keep the pods off regular nodes that have capacity.
func (d *Doctor) topologySpread(ctx context.Context, r *report.Report) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	found := map[string]bool{}
	err := pager.New(func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
		return d.Kube.CoreV1().Pods(metav1.NamespaceAll).List(ctx, o)
	}).EachListItem(ctx, metav1.ListOptions{}, func(x runtime.Object) error {
		if pod := x.(*corev1.Pod); slices.ContainsFunc(pod.Spec.TopologySpreadConstraints, d.countsVirtualNodes) {
			found[workloadOf(pod)] = true
		}
		return nil
	})
	check := report.Check{Where: atKubernetes, What: "topology spread", Result: report.Warn,
		Found:  strings.Join(slices.Sorted(maps.Keys(found)), ", "),
		Breaks: "pods can stay Pending or burst, although regular nodes have capacity",
		Remedy: "set nodeTaintsPolicy: Honor in the topologySpreadConstraints of these workloads"}
	switch {
	case err != nil:
		check.Result, check.Found, check.Remedy = report.Unknown, err.Error(), installChart
	case len(found) == 0:
		r.OK(atKubernetes, check.What, "no hard constraint counts a virtual node")
		return
	}
	r.Add(check)
}

func (d *Doctor) countsVirtualNodes(c corev1.TopologySpreadConstraint) bool {
	if c.WhenUnsatisfiable != corev1.DoNotSchedule || ptr.Deref(c.NodeTaintsPolicy, "") == corev1.NodeInclusionPolicyHonor {
		return false
	}
	return c.TopologyKey == corev1.LabelHostname || c.TopologyKey == corev1.LabelTopologyRegion ||
		slices.ContainsFunc(d.Config.VirtualNodes, func(n config.VirtualNode) bool { return n.Labels[c.TopologyKey] != "" })
}
