package doctor

import (
	"context"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
)

// classSelectors reports each RuntimeClass that lets its pods go to a Node without gVisor or qemu. Other checks report
// what cannot be read.
func (d *Doctor) classSelectors(ctx context.Context, r *report.Report) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	list, err := d.Kube.CoreV1().Nodes().List(ctx, podfit.VirtualNodes)
	if err != nil {
		return
	}
	for _, n := range podfit.Nodes(d.Config, func() []corev1.Node { return list.Items }) {
		for _, name := range slices.Sorted(maps.Keys(n.LabelledRuntimes())) {
			pod := &corev1.Pod{Spec: corev1.PodSpec{RuntimeClassName: &name}}
			if n.Strays(pod) == nil {
				continue
			}
			class, err := d.Kube.NodeV1().RuntimeClasses().Get(ctx, name, metav1.GetOptions{})
			if err != nil {
				continue
			}
			if class.Scheduling != nil {
				pod.Spec.NodeSelector = class.Scheduling.NodeSelector
			}
			if f := n.Strays(pod); f != nil {
				r.Add(report.Check{Where: atKubernetes, What: "node selector of RuntimeClass " + name, Result: report.Warn,
					Found: f.Problem, Remedy: f.Fix,
					Breaks: "outside labelled namespaces, its pods can get a Node that cannot run them, and do not burst"})
			}
		}
	}
}
