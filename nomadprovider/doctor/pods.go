package doctor

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/tools/pager"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
)

const (
	// The report tells mostProblems apart, and names mostWorkloads for each.
	mostProblems, mostWorkloads = 50, 20
	// schedulerPatience is how long a pod may be without a Node and without a word of its scheduler.
	schedulerPatience = time.Minute
)

// podProblems has the number of pods of each workload, by a check whose Found does not name them yet.
type podProblems map[report.Check]map[string]int

func (p podProblems) add(pod *corev1.Pod, what, problem, fix string) {
	c := report.Check{Where: atKubernetes, What: what, Result: report.Warn, Breaks: problem, Remedy: fix}
	if p[c] == nil && len(p) >= mostProblems {
		c.Breaks, c.Remedy = "they have further problems", "run kubectl describe pod"
	}
	if p[c] == nil {
		p[c] = map[string]int{}
	}
	p[c][workloadOf(pod)]++
}

// workloadOf names the pod itself if its owner is no plain name. The API server accepts any text there.
func workloadOf(pod *corev1.Pod) string {
	owner := metav1.GetControllerOf(pod)
	if owner == nil || len(validation.IsDNS1123Label(strings.ToLower(owner.Kind))) > 0 ||
		len(validation.IsDNS1123Subdomain(owner.Name)) > 0 {
		return "Pod " + pod.Namespace + "/" + pod.Name
	}
	return owner.Kind + " " + pod.Namespace + "/" + owner.Name
}

func (p podProblems) checks() (checks []report.Check) {
	for c, counts := range p {
		var names []string
		pods := 0
		for _, name := range slices.Sorted(maps.Keys(counts)) {
			if pods += counts[name]; len(names) < mostWorkloads {
				names = append(names, name)
			}
		}
		if more := len(counts) - len(names); more > 0 {
			names = append(names, fmt.Sprintf("%d more", more))
		}
		c.Found = fmt.Sprintf("%d, of %s", pods, strings.Join(names, ", "))
		checks = append(checks, c)
	}
	slices.SortFunc(checks, func(a, b report.Check) int { return cmp.Compare(a.What+a.Found, b.What+b.Found) })
	return checks
}

// pods lists the pods that wait for a virtual node, and those that do not work on theirs.
func (d *Doctor) pods(ctx context.Context, r *report.Report) {
	if d.Kube == nil || slices.ContainsFunc(r.Checks, noKubernetes) {
		return
	}
	const what = "pods for Nomad"
	switch problems, err := d.findPodProblems(ctx); {
	case err != nil:
		r.Add(report.Check{Where: atKubernetes, What: what, Result: report.Unknown, Found: err.Error(), Remedy: installChart})
	case len(problems) == 0:
		r.OK(atKubernetes, what, "none waits for a Node, has a memory cap, or is behind a Service that cannot reach it")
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
	options := metav1.ListOptions{FieldSelector: "status.phase!=Succeeded,status.phase!=Failed"}
	if !slices.ContainsFunc(nodes, func(n podfit.Node) bool { return capped[n.Name] || n.LacksServices() }) {
		options.FieldSelector += ",spec.nodeName="
	}
	found := podProblems{}
	list := pager.New(func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
		return d.Kube.CoreV1().Pods(metav1.NamespaceAll).List(ctx, o)
	})
	list.PageBufferSize = 1 // doctor shares the memory limit of nomad-kubelet
	return found, list.EachListItem(ctx, options, func(x runtime.Object) error {
		pod := x.(*corev1.Pod)
		if i := slices.IndexFunc(nodes, func(n podfit.Node) bool { return n.HasNode(pod.Spec.NodeName) }); i >= 0 {
			found.addBound(pod, nodes[i], capped[nodes[i].Name], services[pod.Namespace])
		} else if slices.ContainsFunc(nodes, func(n podfit.Node) bool { return n.Awaited(pod) }) {
			found.addUnbound(pod, nodes)
		}
		return nil
	})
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

func (p podProblems) addUnbound(pod *corev1.Pod, nodes []podfit.Node) {
	const what = "pods without a Node"
	switch f, why := podfit.Waits(pod, nodes), podfit.NotScheduled(pod); {
	case f != nil:
		p.add(pod, what, f.Field+": "+f.Problem, f.Fix)
	case why.Reason != "":
		p.add(pod, what, fmt.Sprintf("%s: %.600s", why.Reason, why.Message), "see docs/operate/troubleshooting.md#a-pod-stays-pending")
	case time.Since(pod.CreationTimestamp.Time) > schedulerPatience:
		p.add(pod, what, "no scheduler has tried to place them", "check their spec.schedulerName")
	}
}
