package policy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/kubemirror"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policycompile"
)

// The memory of a namespace on each client, beside that for its pods and policies.
const serviceBytes, labelBytes = 1 << 20, 64 << 10

// unfinished selects the pods that count. The status of a finished pod still has an address, which may belong to
// another pod by now.
const unfinished = "status.phase!=Succeeded,status.phase!=Failed"

// cluster follows the objects that policies depend on.
type cluster struct {
	pods       kubemirror.Mirror[corev1.Pod, policycompile.Pod]
	policies   kubemirror.Mirror[networkingv1.NetworkPolicy, policycompile.Policy]
	namespaces kubemirror.Mirror[corev1.Namespace, policycompile.Namespace]
	services   kubemirror.Mirror[corev1.Service, policycompile.Service]
	contact    contact
	last       *snapshot
}

func watchCluster(ctx context.Context, kube kubernetes.Interface, log hclog.Logger, changed func()) *cluster {
	core := kube.CoreV1().RESTClient()
	c := &cluster{
		pods: kubemirror.Mirror[corev1.Pod, policycompile.Pod]{
			Client: core, Resource: "pods", FieldSelector: unfinished, Trim: policycompile.NewPod, Budget: policycompile.PodBytes,
			Changed: changed, Log: log,
		},
		policies: kubemirror.Mirror[networkingv1.NetworkPolicy, policycompile.Policy]{
			Client: kube.NetworkingV1().RESTClient(), Resource: "networkpolicies", Trim: policycompile.NewPolicy,
			Budget: policycompile.PolicyBytes, Changed: changed, Log: log,
		},
		namespaces: kubemirror.Mirror[corev1.Namespace, policycompile.Namespace]{
			Client: core, Resource: "namespaces", Trim: policycompile.NewNamespace, Budget: labelBytes, Changed: changed, Log: log,
		},
		services: kubemirror.Mirror[corev1.Service, policycompile.Service]{
			Client: core, Resource: "services", Trim: policycompile.NewService, Budget: serviceBytes, Changed: changed, Log: log,
			// The role of an earlier release may not read them, which must not keep the policies from being enforced.
			Forbidden: func(err error) {
				log.Warn("watching Services is forbidden, so sandboxes and VMs whose policy selects the cluster's DNS pods "+
					"cannot use this name server: run nomad-kubelet nomad-setup --apply", "error", err)
			},
		},
	}
	go c.pods.Run(ctx)
	go c.policies.Run(ctx)
	go c.namespaces.Run(ctx)
	go c.services.Run(ctx)
	c.contact.check = func(ctx context.Context) error { return cmp.Or(ping(ctx, kube), c.checkWatches()) }
	c.contact.reconnect = c.reconnect
	go c.contact.run(ctx, changed)
	return c
}

// checkWatches returns an error unless all that a new pod needs arrives.
func (c *cluster) checkWatches() error {
	switch {
	case !c.pods.Live():
		return errors.New("watching pods fails: read netbridge's log")
	case !c.policies.Live():
		return errors.New("watching networkpolicies fails: read netbridge's log")
	case !c.namespaces.Live():
		return errors.New("watching namespaces fails: read netbridge's log")
	}
	return nil
}

// reconnect begins the watches anew. The old ones could go on hanging for minutes after the API server is back.
func (c *cluster) reconnect() {
	c.pods.Reconnect()
	c.policies.Reconnect()
	c.namespaces.Reconnect()
	c.services.Reconnect()
}

// snapshot is the cluster at one time. All maps are by namespace.
type snapshot struct {
	pods       map[string][]*policycompile.Pod
	policies   map[string][]*policycompile.Policy
	services   map[string][]*policycompile.Service
	namespaces map[string]*policycompile.Namespace
	// refused has those that are above their budget.
	refused map[string]error
}

// snapshot returns nil until the API server has sent all objects. While changes of policies cannot arrive, it returns
// its last result: a new pod may have a policy that is still unknown.
func (c *cluster) snapshot() *snapshot {
	pods, policies, namespaces, services := c.pods.Snapshot(), c.policies.Snapshot(), c.namespaces.Snapshot(), c.services.Snapshot()
	if pods.Parts == nil || !policies.Live || !namespaces.Live || services.Parts == nil {
		return c.last
	}
	s := &snapshot{pods.Parts, policies.Parts, services.Parts, map[string]*policycompile.Namespace{}, map[string]error{}}
	for name, parts := range namespaces.Parts {
		s.namespaces[name] = parts[0]
	}
	for _, name := range namespaces.Exceeded {
		s.refused[name] = fmt.Errorf("its own labels take more than %d KiB: remove some", labelBytes>>10)
	}
	for _, name := range pods.Exceeded {
		s.refused[name] = fmt.Errorf("its pods take more than %d MiB of memory: use fewer labels and named ports",
			policycompile.PodBytes>>20)
	}
	for _, name := range policies.Exceeded {
		s.refused[name] = fmt.Errorf("its NetworkPolicies take more than %d MiB of memory: delete or shorten some",
			policycompile.PolicyBytes>>20)
	}
	c.last = s
	return s
}

func (s *snapshot) dnsTargets(servers []netip.Addr) []policycompile.DNSTarget {
	return policycompile.DNSTargets(servers, slices.Concat(slices.Collect(maps.Values(s.services))...), s.pods)
}
