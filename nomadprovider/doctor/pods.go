package doctor

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/tools/pager"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/cnipolicy"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmboot"
)

// pods lists the pods that wait for a virtual node or for Nomad, and those that do not work on their node.
func (d *Doctor) pods(ctx context.Context, r *report.Report) {
	if d.Kube == nil || slices.ContainsFunc(r.Checks, noKubernetes) {
		return
	}
	const what = "pods for Nomad"
	switch problems, err := d.findPodProblems(ctx); {
	case err != nil:
		r.Add(report.Check{Where: atKubernetes, What: what, Result: report.Unknown, Found: err.Error(), Remedy: installChart})
	case len(problems) == 0:
		r.OK(atKubernetes, what, "none waits, fails to boot, has a memory cap, or is behind a Service that cannot reach it")
	default:
		r.Add(problems.checks()...)
	}
}

func (d *Doctor) findPodProblems(ctx context.Context) (podProblems, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	registered, err := d.Kube.CoreV1().Nodes().List(ctx, podfit.VirtualNodes)
	if err != nil {
		return nil, err
	}
	nodes := podfit.Nodes(d.Config, func() []corev1.Node { return registered.Items })
	capped, services := map[string]bool{}, map[string][]*corev1.Service{}
	for _, n := range nodes {
		capped[n.Name] = d.Nomad != nil && n.CapsMemory(ctx, d.Nomad)
	}
	if slices.ContainsFunc(nodes, podfit.Node.LacksServices) {
		list, err := d.Kube.CoreV1().Services(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
		if err != nil {
			return nil, err
		}
		for _, s := range pointers(list.Items) {
			services[s.Namespace] = append(services[s.Namespace], s)
		}
	}
	options := metav1.ListOptions{FieldSelector: "status.phase!=Succeeded"}
	policies := cnipolicy.New(d.Kube.Discovery().RESTClient())
	cilium, err := policies.HasCilium(ctx)
	if err != nil {
		return nil, err
	}
	found, events := podProblems{}, &podEvents{kube: d.Kube, deadline: time.Now().Add(3 * callTimeout)}
	list := pager.New(func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
		return d.Kube.CoreV1().Pods(metav1.NamespaceAll).List(ctx, o)
	})
	list.PageBufferSize = 1 // doctor shares the memory limit of nomad-kubelet
	return found, list.EachListItem(ctx, options, func(x runtime.Object) error {
		pod := x.(*corev1.Pod)
		i := slices.IndexFunc(nodes, func(n podfit.Node) bool { return n.HasNode(pod.Spec.NodeName) })
		switch failed := pod.Status.Phase == corev1.PodFailed; {
		case i >= 0 && failed:
			found.addRefused(pod)
		case i >= 0:
			found.addPending(ctx, pod, events)
			found.addBoot(pod)
			found.addBound(pod, nodes[i], capped[nodes[i].Name], services[pod.Namespace])
			if cilium {
				return found.addPeer(ctx, pod, nodes[i], policies)
			}
		case !failed && wantsNomad(pod, nodes, d.Config.Site):
			found.addUnbound(ctx, pod, nodes, events)
		}
		return nil
	})
}

func (p podProblems) addBoot(pod *corev1.Pod) {
	if c := vmboot.In(&pod.Status); c.Status == corev1.ConditionFalse && pod.DeletionTimestamp == nil {
		p.add(pod, "VMs whose boot has failed", c.Reason+": "+c.Message, "see docs/vms/command.md#my-vm-does-not-boot")
	}
}

func (p podProblems) addBound(pod *corev1.Pod, n podfit.Node, capped bool, services []*corev1.Service) {
	if capped {
		for _, f := range n.Memory(pod) {
			p.add(pod, "pods with a memory cap", f.Problem, f.Fix)
		}
	}
	selects := func(s *corev1.Service) bool { return podfit.Service(s, pod) }
	if n.LacksServices() && !pod.Spec.HostNetwork && slices.ContainsFunc(services, selects) {
		p.add(pod, "pods behind a Service", "calls fail, because virtual node "+n.Name+" has no pod network", n.FixNetwork())
	}
}

func (p podProblems) addPeer(ctx context.Context, pod *corev1.Pod, n podfit.Node, policies *cnipolicy.Finder) error {
	m, err := policies.FindPeer(ctx, pod, n.PodRange())
	if m != nil {
		p.add(pod, "pods unknown to Cilium", m.Policy.String()+" "+m.Problem, m.Fix)
	}
	if apierrors.IsForbidden(err) {
		return nil // another check reports the missing permission
	}
	return err
}
