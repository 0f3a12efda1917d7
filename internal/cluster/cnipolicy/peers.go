package cnipolicy

import (
	"cmp"
	"context"
	"net/netip"
	"path"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// FindPeer returns a policy of regular pods that Cilium would apply differently to the pod on Nomad, or nil. addresses
// is the IPv4 range of the pods there, or the zero value. A missing permission has the effect of [Finder.Find].
func (f *Finder) FindPeer(ctx context.Context, pod *corev1.Pod, addresses netip.Prefix) (*Mismatch, error) {
	if pod.Spec.HostNetwork { // no selector matches it on a regular node either
		return nil, nil
	}
	rules, forbidden := f.rules(ctx)
	if len(rules) == 0 || forbidden != nil && !apierrors.IsForbidden(forbidden) {
		return nil, forbidden
	}
	ns, err := f.namespace(ctx, pod.Namespace)
	if err != nil {
		return nil, err
	}
	p := &peer{pod: pod, labels: ciliumLabels(pod, ns), addresses: addresses}
	if slices.ContainsFunc(rules, func(r rule) bool { return len(r.services) > 0 }) {
		services := list[corev1.Service](ctx, f, "/api/v1/namespaces/"+pod.Namespace+"/services", "")
		if services.err != nil {
			return nil, services.err
		}
		for i := range services.Items {
			if s := &services.Items[i]; podfit.Service(s, pod) {
				p.services = append(p.services, s.ObjectMeta)
			}
		}
	}
	for r, m := range p.mismatches(rules) {
		if regular, err := f.hasRegularPods(ctx, r); err != nil {
			return nil, err
		} else if regular {
			return &m, nil
		}
	}
	return nil, forbidden
}

// HasCilium reports whether the cluster serves Cilium's API. On some platforms, that has no kinds of policies.
func (f *Finder) HasCilium(ctx context.Context) (bool, error) {
	if f.kube == nil { // the fake clientset has no REST client
		return false, nil
	}
	api := get[policy](ctx, f, "/apis/"+ciliumAPI, nil)
	return len(api.Resources) > 0, api.err
}

// list reads from the API server's cache.
func list[T any](ctx context.Context, f *Finder, at, fields string) *answer[T] {
	return get[T](ctx, f, at, map[string]string{"resourceVersion": "0", "fieldSelector": fields})
}

// rules returns the rules of all policies that Cilium enforces. A cluster without Cilium's API has none.
func (f *Finder) rules(ctx context.Context) ([]rule, error) {
	const key = "rules"
	if known, ok := f.answers.Get(key); ok {
		return known.(*answer[rule]).Items, known.(*answer[rule]).err
	}
	if has, err := f.HasCilium(ctx); !has {
		return nil, err
	}
	kinds, err := f.Since(time.Time{}).served(ctx, cnis[0])
	policies := list[networkingv1.NetworkPolicy](ctx, f, "/apis/networking.k8s.io/v1/networkpolicies", "")
	if err := cmp.Or(err, policies.err); err != nil {
		return nil, err
	}
	all := &answer[rule]{}
	for i := range policies.Items {
		all.Items = append(all.Items, kubernetesRules(&policies.Items[i])...)
	}
	for _, kind := range kinds {
		own := list[ciliumPolicy](ctx, f, path.Join("/apis", ciliumAPI, kind.Name), "")
		if own.err != nil && !apierrors.IsForbidden(own.err) {
			return nil, own.err
		}
		all.err = cmp.Or(all.err, own.err)
		for i := range own.Items {
			all.Items = append(all.Items, own.Items[i].rules()...)
		}
	}
	f.answers.Set(key, all, ttl)
	return all.Items, all.err
}

// namespace uses a list, because the role for bursting cannot get a namespace.
func (f *Finder) namespace(ctx context.Context, name string) (*corev1.Namespace, error) {
	found := list[corev1.Namespace](ctx, f, "/api/v1/namespaces", "metadata.name="+name)
	if len(found.Items) == 0 {
		return &corev1.Namespace{}, found.err
	}
	return &found.Items[0], nil
}

// hasRegularPods reports whether Cilium may have to enforce a rule. New pods of a labelled namespace run on Nomad,
// where netbridge recognizes all pods. So there, only the existing pods on regular nodes count.
func (f *Finder) hasRegularPods(ctx context.Context, r *rule) (bool, error) {
	if r.policy.Namespace == "" {
		return true, nil
	}
	ns, err := f.namespace(ctx, r.policy.Namespace)
	if mode := ns.Labels[translate.Domain+"/run"]; mode != "always" && mode != "sandbox" {
		return true, err
	}
	nodes := get[metav1.PartialObjectMetadata](ctx, f, "/api/v1/nodes",
		map[string]string{"resourceVersion": "0", "labelSelector": nodelabels.VirtualNode})
	fields := "spec.hostNetwork=false,status.phase!=Succeeded,status.phase!=Failed,spec.nodeName!="
	for _, n := range nodes.Items {
		fields += ",spec.nodeName!=" + n.Name
	}
	pods := list[corev1.Pod](ctx, f, "/api/v1/namespaces/"+ns.Name+"/pods", fields)
	selected := func(pod corev1.Pod) bool { return r.subject.mayMatch(ciliumLabels(&pod, ns)) }
	return slices.ContainsFunc(pods.Items, selected), cmp.Or(nodes.err, pods.err)
}
