// Package cnipolicy finds the network policies that select a pod, and that its Nomad client would not enforce: those of
// Cilium and Calico, and the administrators' policies of Kubernetes. It also finds the policies of regular pods that
// Cilium would apply differently to a pod on Nomad.
//
// The package lists the policies when it needs them, and has no watch. So their CRDs can come and go. A selector that
// the package cannot evaluate counts as a match.
//
// The search for a rule that admits burstCIDR ends after 5 million steps for each namespace, which a rule with 2,300
// ports needs. The range then counts as missing.
package cnipolicy

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilcache "k8s.io/apimachinery/pkg/util/cache"
	"k8s.io/client-go/rest"
)

// ttl is how long an answer of the API server is reused, so that the pods of a workload share the requests.
const ttl = time.Second

// A cni is a network plugin with its own kinds of policies.
type cni struct {
	// groups are the API groups that can have the policies. Only the first one that has them counts.
	groups    []string
	resources []string
	selects   func(*policy, *corev1.Pod, *corev1.Namespace) bool
}

const ciliumAPI = "cilium.io/v2"

var cnis = []cni{
	{[]string{"cilium.io"}, []string{"ciliumnetworkpolicies", "ciliumclusterwidenetworkpolicies"}, ciliumSelects},
	// If both APIs are served, the second one is only a view of the first.
	{[]string{"crd.projectcalico.org", "projectcalico.org"}, []string{"networkpolicies", "globalnetworkpolicies"},
		calicoSelects},
	{[]string{"policy.networking.k8s.io"},
		[]string{"adminnetworkpolicies", "baselineadminnetworkpolicies", "clusternetworkpolicies"}, adminSelects},
}

// policy has the fields of all kinds that select pods.
type policy struct {
	Metadata struct{ Name, Namespace string }
	Spec     struct {
		ciliumRule
		calicoSpec
		Subject adminSubject
	}
	Specs []ciliumRule
}

// answer has the fields of the discovery documents, of a list and of an object.
type answer[T any] struct {
	Groups    []metav1.APIGroup
	Metadata  metav1.ObjectMeta
	Resources []metav1.APIResource
	Items     []T
	err       error
	// asked is when the request began.
	asked time.Time
}

// Finder finds policies. It is safe for concurrent use.
type Finder struct {
	kube    rest.Interface
	mu      sync.Mutex // allows one request at a time
	answers *utilcache.Expiring
}

// New returns a Finder. kube can be the REST client of any API group.
func New(kube rest.Interface) *Finder { return &Finder{kube: kube, answers: utilcache.NewExpiring()} }

// Find returns the kind and the name of a policy that may select the pod, or "". It leaves out NetworkPolicies.
func (f *Finder) Find(ctx context.Context, pod *corev1.Pod, ns *corev1.Namespace) (string, error) {
	return f.Since(time.Time{}).find(ctx, pod, func() (*corev1.Namespace, error) { return ns, nil })
}

// fromCache selects the API server's own cache. A consistent list waits up to 100 ms for a progress report of etcd.
var fromCache = map[string]string{"resourceVersion": "0"}

// find searches the other kinds, too, if it cannot read one.
func (v *View) find(ctx context.Context, pod *corev1.Pod, namespace func() (*corev1.Namespace, error)) (_ string, failed error) {
	for _, c := range cnis {
		resources, err := v.served(ctx, c)
		failed = cmp.Or(failed, err)
		for _, r := range resources {
			scope := ""
			if r.Namespaced {
				scope = pod.Namespace
			}
			list := read[policy](ctx, v, v.listPath(path.Join(r.Group, r.Version), r.Name, scope), v.lists)
			failed = cmp.Or(failed, list.err)
			for i := range list.Items {
				p := &list.Items[i]
				if p.Metadata.Namespace != scope {
					continue
				}
				if ns, err := namespace(); err != nil {
					return "", err
				} else if c.selects(p, pod, ns) {
					return fmt.Sprintf("%s %s (%s)", r.Kind, p.Metadata.Name, r.Group), nil
				}
			}
		}
	}
	return "", failed
}

// served returns the policy resources of a plugin that the cluster has, each in one version. Discovery needs no
// permission. A list cannot replace it, because a list without the permission fails in the same way without the CRD.
func (v *View) served(ctx context.Context, c cni) (resources []metav1.APIResource, err error) {
	all := read[policy](ctx, v, "/apis", nil)
	for _, name := range c.groups {
		i := slices.IndexFunc(all.Groups, func(g metav1.APIGroup) bool { return g.Name == name })
		if i < 0 || len(resources) > 0 {
			continue
		}
		for _, version := range all.Groups[i].Versions {
			api := read[policy](ctx, v, "/apis/"+version.GroupVersion, nil)
			if api.err != nil {
				return nil, api.err
			}
			for _, r := range api.Resources {
				known := func(other metav1.APIResource) bool { return other.Name == r.Name }
				if slices.Contains(c.resources, r.Name) && !slices.ContainsFunc(resources, known) {
					r.Group, r.Version = name, version.Version
					resources = append(resources, r)
				}
			}
		}
	}
	return resources, all.err
}

// get reads a path of the API server. A path that does not exist gives an empty answer.
func get[T any](ctx context.Context, f *Finder, at string, query map[string]string) *answer[T] {
	return getSince[T](ctx, f, time.Time{}, at, query)
}

// getSince reuses no answer from before a time.
func getSince[T any](ctx context.Context, f *Finder, since time.Time, at string, query map[string]string) *answer[T] {
	f.mu.Lock()
	defer f.mu.Unlock()
	a := &answer[T]{asked: time.Now()}
	key := fmt.Sprintf("%T %s %v", a, at, query)
	if a, ok := f.answers.Get(key); ok && !a.(*answer[T]).asked.Before(since) {
		return a.(*answer[T])
	}
	request := f.kube.Get().AbsPath(at).SetHeader("Accept", "application/json")
	for name, value := range query {
		request.Param(name, value)
	}
	result := request.Do(ctx)
	err := result.Error()
	if err == nil {
		data, _ := result.Raw() // it has the same error
		err = json.Unmarshal(data, a)
	}
	if err != nil && !apierrors.IsNotFound(err) {
		a.err = fmt.Errorf("get %s: %w", at, err)
	}
	if ctx.Err() == nil { // one caller that gives up must not fail the others
		f.answers.Set(key, a, ttl)
	}
	return a
}

// addWithPrefix adds labels to a set, with a prefix for each key.
func addWithPrefix(set map[string]string, prefix string, from map[string]string) {
	for key, value := range from {
		set[prefix+key] = value
	}
}
