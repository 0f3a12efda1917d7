package cnipolicy

import (
	"context"
	"fmt"
	"path"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Label, with the value "ignore", lets the pods of a namespace run although their policies are not enforced.
const Label = translate.Domain + "/network-policies"

// Unenforced is a policy that selects a pod, and would not hold on Nomad.
type Unenforced struct {
	// Policy has the kind and the name.
	Policy string
	// Standard is true for a NetworkPolicy of Kubernetes.
	Standard bool
}

// Message says why the pod cannot run on a virtual node, and the fix.
func (u Unenforced) Message(n *config.VirtualNode) string {
	const ignore = "or label the namespace " + Label + "=ignore"
	if u.Standard {
		return fmt.Sprintf("%s selects the pod, and the node does not enforce it: %s, %s",
			u.Policy, podfit.Node{VirtualNode: n}.FixNetwork(), ignore)
	}
	return fmt.Sprintf("%s may select the pod, and Nomad clients do not enforce it: "+
		"replace it with a Kubernetes NetworkPolicy, %s", u.Policy, ignore)
}

// Unenforced returns a policy that keeps a pod from a network, or nil.
//
// In the pod network, NetworkPolicies do not count: they are enforced, or the operator has turned that off.
func (v *View) Unenforced(ctx context.Context, pod *corev1.Pod, network translate.NetworkMode) (*Unenforced, error) {
	if pod.Spec.HostNetwork || pod.Annotations[translate.AnnotationSandboxNetwork] == "none" {
		return nil, nil // policies do not apply to the first, and the second has no traffic
	}
	// Most pods need no request for their namespace.
	readNamespace := sync.OnceValues(func() (*corev1.Namespace, error) { return v.Namespace(ctx, pod.Namespace) })
	name, err := v.find(ctx, pod, readNamespace)
	found := Unenforced{Policy: name}
	if name == "" && err == nil && network != translate.NetworkNetbridge {
		found.Standard = true
		found.Policy, err = v.findStandard(ctx, pod)
	}
	if found.Policy == "" && err == nil {
		return nil, nil
	}
	switch ns, unread := readNamespace(); {
	case unread != nil:
		return nil, unread
	case ns.Labels[Label] == "ignore":
		return nil, nil
	case err != nil:
		return nil, err
	}
	return &found, nil
}

// Namespace returns the metadata of a namespace.
func (v *View) Namespace(ctx context.Context, name string) (*corev1.Namespace, error) {
	a := read[struct{}](ctx, v, "/api/v1/namespaces/"+name, nil)
	return &corev1.Namespace{ObjectMeta: a.Metadata}, a.err
}

func (v *View) findStandard(ctx context.Context, pod *corev1.Pod) (string, error) {
	list := read[networkingv1.NetworkPolicy](ctx, v, v.listPath("networking.k8s.io/v1", "networkpolicies", pod.Namespace), v.lists)
	for i := range list.Items {
		if p := &list.Items[i]; p.Namespace == pod.Namespace && podfit.NetworkPolicy(p, pod) {
			return "NetworkPolicy " + p.Name, nil
		}
	}
	return "", list.err
}

// A View reads the policies for one goroutine. It asks for each list at most once.
type View struct {
	finder *Finder
	since  time.Time
	// wide is true if one list has the policies of all namespaces.
	wide bool
	// lists is the query of each list.
	lists   map[string]string
	answers map[string]any
}

// Since returns a view of the policies that existed at a time, or later.
func (f *Finder) Since(t time.Time) *View {
	return &View{finder: f, since: t, lists: fromCache, answers: map[string]any{}}
}

// Current returns a view without any policy that has been deleted or changed, even if the API server's cache lags.
func (f *Finder) Current() *View {
	v := f.Since(time.Now())
	v.lists = nil
	return v
}

// Everywhere returns a view for the pods of many namespaces.
func (f *Finder) Everywhere() *View {
	v := f.Since(time.Now())
	v.wide = true
	return v
}

// listPath returns the path of a list that has the objects of a namespace, which is "" for those of the cluster.
func (v *View) listPath(api, resource, namespace string) string {
	if v.wide || namespace == "" {
		return path.Join("/apis", api, resource)
	}
	return path.Join("/apis", api, "namespaces", namespace, resource)
}

func read[T any](ctx context.Context, v *View, at string, query map[string]string) *answer[T] {
	a, known := v.answers[at].(*answer[T])
	if !known {
		a = getSince[T](ctx, v.finder, v.since, at, query)
		v.answers[at] = a
	}
	return a
}
