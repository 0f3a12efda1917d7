package offload

import (
	"cmp"
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/traps"
)

const (
	// mostServices is the most Services of a pod that can cause a warning.
	mostServices = 16
	// A pod waits at most nomadPatience for Nomad's setting. The answer counts for settingMaxAge.
	nomadPatience, settingMaxAge = time.Second, 15 * time.Second
	// policiesPatience is how long a pod waits for the policies of all namespaces.
	policiesPatience = 3 * time.Second
)

// warnings returns what does not work for a pod on the nodes that accept it.
func (s *Server) warnings(
	ctx context.Context, pod *corev1.Pod, nodes []podfit.Node, around surroundings,
) (all []string) {
	var found, waits []podfit.Finding
	for _, n := range nodes {
		if f := cmp.Or(n.Selected(pod), n.Replicas(pod)); f != nil {
			waits = append(waits, *f)
		}
		if caps := n.Memory(pod); len(caps) > 0 && s.capsMemory(ctx, n) {
			found = append(found, caps...)
		}
		if len(around.services) > 0 && n.LacksServices() {
			found = append(found, n.Unreachable(around.services[0].Name))
		}
		if around.namespace.Labels[LabelPolicies] != "ignore" {
			found = append(found, s.unrecognized(ctx, pod, n)...)
		}
	}
	for _, service := range around.services {
		if why, fix := traps.MissesNomad(service); why != "" {
			found = append(found, podfit.Missed(service.Name, why, fix))
		}
	}
	if len(waits) == len(nodes) { // otherwise, kube-scheduler has a choice
		found = append(waits, found...)
	}
	for _, f := range found {
		if !slices.Contains(all, f.String()) {
			all = append(all, f.String())
		}
	}
	return all
}

// unrecognized returns a finding if Cilium would not recognize the pod in the policy of a regular pod.
func (s *Server) unrecognized(ctx context.Context, pod *corev1.Pod, n podfit.Node) []podfit.Finding {
	ctx, cancel := context.WithTimeout(ctx, policiesPatience)
	defer cancel()
	m, _ := s.cniPeers.FindPeer(ctx, pod, n.PodRange()) // the pod also gets an event
	if m == nil {
		return nil
	}
	name := m.Policy.String()
	if ns := m.Policy.Namespace; ns != "" && ns != pod.Namespace { // any pod can call the webhook
		name = "a " + m.Policy.Kind + " of another namespace"
	}
	return []podfit.Finding{{Field: "metadata.labels", Problem: name + " " + m.Problem, Fix: m.Fix}}
}

// capsMemory is [podfit.Node.CapsMemory] with a cache. Only the leader follows Nomad.
func (s *Server) capsMemory(ctx context.Context, n podfit.Node) bool {
	key := "memory/" + n.Name
	if caps, ok := s.answers.Get(key); ok {
		return caps.(bool)
	}
	ctx, cancel := context.WithTimeout(ctx, nomadPatience)
	defer cancel()
	caps := n.CapsMemory(ctx, s.nomad)
	s.answers.Set(key, caps, settingMaxAge)
	return caps
}
