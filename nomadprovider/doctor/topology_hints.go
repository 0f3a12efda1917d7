package doctor

import (
	"cmp"
	"context"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// topologyHints warns about the Services that lose Topology Aware Routing because of a virtual node. One ready Node
// without a zone makes kube-controller-manager remove the hints of all Services (k8s.io/endpointslice, topologycache).
// With a zone, it expects endpoints in that zone, in proportion to the Node's CPUs.
func (d *Doctor) topologyHints(ctx context.Context, r *report.Report) {
	if d.Kube == nil || slices.ContainsFunc(r.Checks, noKubernetes) {
		return
	}
	check := report.Check{Where: atKubernetes, What: "topology hints", Result: report.Warn,
		Remedy: "in each of these Services, remove the annotations " + corev1.AnnotationTopologyMode + " and " +
			corev1.DeprecatedAnnotationTopologyAwareHints + ", and set spec.trafficDistribution: PreferClose"}
	names, err := d.hintedServices(ctx)
	if len(names) > 0 {
		check.Breaks, err = d.lossOfHints(ctx)
	}
	switch check.Found = "Services " + strings.Join(names, ", "); {
	case err != nil:
		check.Result, check.Found, check.Remedy = report.Unknown, err.Error(), installChart
	case check.Breaks == "":
		r.OK(atKubernetes, check.What, "no Service loses them because of a virtual node")
		return
	}
	r.Add(check)
}

func noKubernetes(c report.Check) bool { return c.What == "API server" && c.Result == report.Fail }

// hintedServices returns the Services that ask for topology hints with an annotation.
func (d *Doctor) hintedServices(ctx context.Context) (names []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	services, err := d.Kube.CoreV1().Services(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	for _, s := range services.Items {
		mode := cmp.Or(s.Annotations[corev1.DeprecatedAnnotationTopologyAwareHints],
			s.Annotations[corev1.AnnotationTopologyMode])
		if mode == "Auto" || mode == "auto" {
			names = append(names, s.Namespace+"/"+s.Name)
		}
	}
	return names, nil
}

// lossOfHints describes what the virtual nodes do to topology hints. It returns "" if the regular nodes alone give no
// hints either, because they do not all have a zone, or have only one.
func (d *Doctor) lossOfHints(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	nodes, err := d.Kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return "", err
	}
	zones, virtualZones := map[string]bool{}, map[string]string{}
	for _, n := range d.Config.VirtualNodes {
		virtualZones[n.Name] = n.Labels[corev1.LabelTopologyZone]
	}
	for _, n := range nodes.Items {
		if vn := d.virtualNodeOf(n.Name); vn != nil {
			virtualZones[vn.Name] = n.Labels[corev1.LabelTopologyZone]
		} else if n.Labels["type"] != "virtual-kubelet" && countsForHints(&n) {
			zones[n.Labels[corev1.LabelTopologyZone]] = true
		}
	}
	switch {
	case len(zones) < 2 || zones[""]:
		return "", nil
	case slices.ContainsFunc(d.Config.VirtualNodes, func(n config.VirtualNode) bool { return virtualZones[n.Name] == "" }):
		return "these Services lose their hints, because a virtual node has no zone: their calls cross zones", nil
	}
	return "these Services can lose their hints, or get wrong ones, because the CPUs of a virtual node count for its " +
		"zone: their calls cross zones", nil
}

func countsForHints(n *corev1.Node) bool {
	return !metav1.HasLabel(n.ObjectMeta, "node-role.kubernetes.io/control-plane") &&
		!metav1.HasLabel(n.ObjectMeta, "node-role.kubernetes.io/master") &&
		slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool {
			return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
		})
}
