package policywarn

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/cache"
	"k8s.io/utils/clock"
)

type fixture struct {
	*Controller
	t *testing.T
}

func newFixture(t *testing.T) *fixture {
	pods := cache.NewIndexer(cache.MetaNamespaceKeyFunc,
		cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc})
	r := &fixture{t: t, Controller: &Controller{Options: Options{
		Kube: fake.NewClientset(), Pods: []cache.Indexer{pods}, Clock: clock.RealClock{}, Log: hclog.NewNullLogger(),
		Pod: func(types.UID) *corev1.Pod {
			x, _, _ := pods.GetByKey("ns/p")
			pod, _ := x.(*corev1.Pod)
			return pod
		},
		Enforced: func(pod *corev1.Pod) bool { return pod.Spec.NodeName == "enforcing" },
	}}}
	r.restart()
	return r
}

// restart replaces the Controller by a new one, as after a crash.
func (r *fixture) restart() {
	r.Factory = informers.NewSharedInformerFactory(r.Kube, 0)
	r.Controller = New(r.Options)
}

// pod adds the test's only pod to the cache.
func (r *fixture) pod(change func(*corev1.Pod)) *corev1.Pod {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "p", Namespace: "ns", UID: "u"}}
	change(pod)
	r.cachePod(pod)
	return pod
}

func (r *fixture) cachePod(pod *corev1.Pod) {
	r.t.Helper()
	if err := r.Pods[0].Add(pod); err != nil {
		r.t.Fatal(err)
	}
}

func policy(namespace, name string, selector map[string]string) *networkingv1.NetworkPolicy {
	return &networkingv1.NetworkPolicy{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name, UID: types.UID(namespace + name)},
		Spec:       networkingv1.NetworkPolicySpec{PodSelector: metav1.LabelSelector{MatchLabels: selector}},
	}
}

// addPolicies adds policies to the cache.
func (r *fixture) addPolicies(list ...*networkingv1.NetworkPolicy) {
	r.t.Helper()
	for _, np := range list {
		if err := r.Factory.Networking().V1().NetworkPolicies().Informer().GetIndexer().Add(np); err != nil {
			r.t.Fatal(err)
		}
	}
}

// policyEvents returns the names of the policies that have an event.
func (r *fixture) policyEvents() []string {
	r.t.Helper()
	list, err := r.Kube.CoreV1().Events(metav1.NamespaceAll).List(r.t.Context(), metav1.ListOptions{})
	if err != nil {
		r.t.Fatal(err)
	}
	var out []string
	for _, e := range list.Items {
		if e.Reason != reasonPolicy || e.Type != corev1.EventTypeWarning || e.InvolvedObject.UID != "u" ||
			e.InvolvedObject.Name != "p" {
			r.t.Errorf("%+v", e)
		}
		name, _, _ := strings.Cut(strings.TrimPrefix(e.Message, "NetworkPolicy "), " ")
		out = append(out, name)
	}
	slices.Sort(out)
	return out
}

func labelled(pod *corev1.Pod) { pod.Labels = map[string]string{"app": "web"} }

func TestPodIsToldOfPoliciesThatSelectIt(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(labelled)
	all := []*networkingv1.NetworkPolicy{
		policy("ns", "web", map[string]string{"app": "web"}), policy("ns", "everything", nil),
		policy("ns", "db", map[string]string{"app": "db"}), policy("other", "elsewhere", nil),
	}
	r.addPolicies(all...)
	want := []string{"everything", "web"}
	for range 2 {
		if err := r.reconcile(t.Context(), pod.UID); err != nil || !slices.Equal(r.policyEvents(), want) {
			t.Fatal(r.policyEvents(), err)
		}
	}
	// There are no second events after a restart.
	r.restart()
	r.addPolicies(all...)
	if err := r.reconcile(t.Context(), pod.UID); err != nil || !slices.Equal(r.policyEvents(), want) {
		t.Error(r.policyEvents(), err)
	}
	// After a change of its labels, another policy selects the pod.
	pod = pod.DeepCopy()
	pod.Labels["app"] = "db"
	r.cachePod(pod)
	if err := r.reconcile(t.Context(), pod.UID); err != nil ||
		!slices.Equal(r.policyEvents(), []string{"db", "everything", "web"}) {
		t.Error(r.policyEvents(), err)
	}
	// The state of a deleted pod is deleted.
	if err := r.Pods[0].Delete(pod); err != nil {
		t.Fatal(err)
	}
	if err := r.reconcile(t.Context(), pod.UID); err != nil || len(r.recorded) != 0 {
		t.Error(r.recorded, err)
	}
}

func TestPoliciesOfWhoHasNoNetworkOfItsOwn(t *testing.T) {
	for name, change := range map[string]func(*corev1.Pod){
		"host network": func(p *corev1.Pod) { p.Spec.HostNetwork = true },
		"enforced":     func(p *corev1.Pod) { p.Spec.NodeName = "enforcing" },
		"ended":        func(p *corev1.Pod) { p.Status.Phase = corev1.PodSucceeded },
		"deleting": func(p *corev1.Pod) {
			p.DeletionTimestamp, p.Finalizers = new(metav1.Now()), []string{"x/y"}
		},
	} {
		r := newFixture(t)
		pod := r.pod(change)
		r.addPolicies(policy("ns", "everything", nil))
		if err := r.reconcile(t.Context(), pod.UID); err != nil || len(r.policyEvents()) != 0 {
			t.Errorf("%s: %v %v", name, r.policyEvents(), err)
		}
	}
}

// A new policy enqueues the pods in its namespace.
func TestNewPolicy(t *testing.T) {
	r := newFixture(t)
	r.pod(labelled)
	r.changed(policy("other", "a", nil))
	if n := r.queue.Len(); n != 0 {
		t.Error(n)
	}
	r.changed(policy("ns", "a", nil))
	if n := r.queue.Len(); n != 1 {
		t.Error(n)
	}
}

func TestPoliciesThatMayNotBeReadAreSaidOnce(t *testing.T) {
	r := newFixture(t)
	var out bytes.Buffer
	r.Log = hclog.New(&hclog.LoggerOptions{Output: &out, Level: hclog.Warn})
	for range 3 {
		err := apierrors.NewForbidden(networkingv1.Resource("networkpolicies"), "", errors.New("no"))
		r.watchFailed(t.Context(), nil, err)
	}
	if n := strings.Count(out.String(), "watching NetworkPolicies is forbidden"); n != 1 {
		t.Errorf("%d times:\n%s", n, out.String())
	}
}
