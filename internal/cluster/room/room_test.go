package room

import (
	"fmt"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/jobsize"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func profileOf(name string) translate.NodeProfile {
	return translate.NodeProfile{
		Name: name, Client: name, Namespace: "default", NodePool: "default", MHzPerCore: 1995, DefaultMemoryMB: 128,
		PodsPerClient: 110, Network: translate.NetworkHost,
	}
}

// sized returns a pod with a request of memory, or without one for 0.
func sized(name string, mb int64, priority int32) *pod {
	c := corev1.Container{Name: "c", Image: "a"}
	if mb > 0 {
		c.Resources.Requests = corev1.ResourceList{"memory": *resource.NewQuantity(mb<<20, resource.BinarySI)}
	}
	return newPod(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, UID: types.UID(name), Labels: map[string]string{"app": name}},
		Spec:       corev1.PodSpec{Priority: &priority, Containers: []corev1.Container{c}},
	})
}

func uids(p *pod) []types.UID { return []types.UID{p.UID} }

func names(list []tenant) string {
	var all []string
	for _, t := range list {
		all = append(all, t.Name)
	}
	return fmt.Sprint(all)
}

// newWorld has a budget that protects the pod "protected".
func newWorld() *world {
	budgets := cache.NewIndexer(cache.MetaNamespaceKeyFunc, cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc})
	_ = budgets.Add(&policyv1.PodDisruptionBudget{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns"},
		Spec:       policyv1.PodDisruptionBudgetSpec{Selector: metav1.SetAsLabelSelector(map[string]string{"app": "protected"})},
	})
	return &world{now: time.Now(), nodes: map[string]*node{}, budgets: budgets}
}

// with adds a Node whose client has running pods, and some free memory.
func (w *world) with(name string, freeMB int64, pods ...*pod) *world {
	n := &node{profile: profileOf(name), object: &corev1.Node{}}
	allocs := []nomadclients.Allocation{{Size: jobsize.Size{MemoryMB: 4096 - freeMB}}}
	for _, p := range pods {
		allocs = append(allocs, nomadclients.Allocation{Pod: p.UID, Size: p.need(&n.profile)})
		allocs[0].MemoryMB -= p.need(&n.profile).MemoryMB
	}
	w.add(n, pods, []nomadclients.ClientInfo{{ID: name, MHz: 3990, MemoryMB: 4096, DiskMB: 9000}},
		func(string) []nomadclients.Allocation { return allocs })
	return w
}

func offerOf(w *world, open []handover, node string) amounts {
	o := newOffers(newSignal())
	o.update(w, open)
	return o.nodes[node].now.amounts
}

func TestInvitations(t *testing.T) {
	never := sized("new", 250, 9)
	never.Spec.PreemptionPolicy = new(corev1.PreemptNever)
	elsewhere := sized("new", 32, 0)
	elsewhere.Spec.NodeSelector = map[string]string{"a": "b"}
	for name, c := range map[string]struct {
		pod  *pod
		want string
	}{
		"no requests": {sized("new", 0, 0), ""}, "small": {sized("new", 32, 9), "a"}, "selector": {elsewhere, ""},
		"no budget is violated": {sized("new", 250, 9), "b"}, "only with a violation": {sized("new", 300, 9), "a"},
		"victims would not help": {sized("new", 317, 9), ""}, "never preempts": {never, ""},
	} {
		w := newWorld().with("a", 60, sized("protected", 0, 0), sized("x", 0, 0)).with("b", 0, sized("y", 0, 1), sized("z", 0, 1))
		w.waiting = []*pod{c.pod}
		got := ""
		for _, at := range w.single {
			if offer := offerOf(w, nil, at.profile.Name); offer.admits(at.bound, c.pod.requests) {
				got += at.profile.Name
			} else if offer.pods != 0 {
				t.Errorf("%s: kube-scheduler could preempt on %s", name, at.profile.Name)
			}
		}
		if got != c.want {
			t.Errorf("%s: the open Nodes are %q, want %q", name, got, c.want)
		}
	}
}

func TestPodThatNeverComesLetsFewOthersIn(t *testing.T) {
	o, strangers := newOffers(newSignal()), int64(0)
	for second := range 600 {
		w := newWorld().with("a", 60)
		w.now, w.waiting, w.single[0].bound.pods = time.Unix(int64(second), 0), []*pod{sized("new", 32, 9)}, strangers
		o.update(w, nil)
		strangers = max(strangers, o.nodes["a"].now.pods)
	}
	if strangers != 7 {
		t.Errorf("got %d, want one in each round", strangers)
	}
}

func TestSuccessorGetsPastWaitingPods(t *testing.T) {
	w, db := newWorld().with("a", 512), sized("db", 512, 0)
	w.waiting = []*pod{sized("x", 0, 0), sized("y", 0, 0)}
	open := []handover{{node: profileOf("a"), like: db}}
	if got := offerOf(w, open, "a"); got.pods != 0 {
		t.Errorf("before the successor exists: got %+v", got)
	}
	for i := range 20 {
		w.waiting = append(w.waiting, sized(fmt.Sprint(i), 0, 0))
	}
	if open[0].heir = db; !offerOf(w, open, "a").admits(amounts{pods: 22}, db.requests) {
		t.Errorf("got %+v", offerOf(w, open, "a"))
	}
}

func TestChoose(t *testing.T) {
	ending := sized("ending", 50, 5)
	ending.DeletionTimestamp = &metav1.Time{}
	w := newWorld().with("a", 0, sized("protected", 100, 0), sized("low", 100, 1), sized("middle", 100, 2), sized("equal", 900, 9), ending)
	for mb, want := range map[int64]string{
		50: "[] 0 true", 150: "[low] 0 true", 250: "[middle low] 0 true", 350: "[protected middle low] 1 true", 351: "[] 0 false",
	} {
		c, ok := choose(sized("new", mb, 9), w.single[0], w.budgets, nil, func(s jobsize.Size) bool { return s.MemoryMB >= mb })
		if got := fmt.Sprintf("%s %d %t", names(c.victims), c.violations, ok); got != want {
			t.Errorf("%d MB: got %s, want %s", mb, got, want)
		}
	}
}

func TestMoveFailsNoJob(t *testing.T) {
	const rule = `podFailurePolicy: {rules: [{onPodConditions: [{type: DisruptionTarget, status: "True"}], action: `
	for text, want := range map[string]bool{
		"spec: {backoffLimit: 6}": true, "spec: {backoffLimit: 0}": false, "{spec: {backoffLimit: 6}, status: {failed: 3}}": false,
		"spec: {backoffLimit: 6, template: {spec: {nodeName: a}}}": false,
		"spec: {backoffLimit: 99, backoffLimitPerIndex: 0}":        false,
		"spec: {backoffLimit: 0, " + rule + "Ignore}]}}":           true, "spec: {backoffLimit: 6, " + rule + "FailJob}]}}": false,
	} {
		var job batchv1.Job
		if err := yaml.UnmarshalStrict([]byte(text), &job); err != nil || bears(&job) != want {
			t.Errorf("%s: want %t; error: %v", text, want, err)
		}
	}
}

func TestPodWithTooManyContainersIsNotSized(t *testing.T) {
	p, n := sized("huge", 10, 0), profileOf("a")
	p.Spec.InitContainers = make([]corev1.Container, 300)
	if need := p.need(&n); need.MHz != 0 || need.MemoryMB < 1<<30 {
		t.Errorf("got %+v", need)
	}
}
