package autoscale

import (
	"fmt"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// replica returns a pod that avoids the other pods of its application, with several copies of the term.
func replica(app, terms int) *load {
	l := sized(100, 100)
	l.pod.Labels = map[string]string{"app": fmt.Sprint(app)}
	l.pod.Spec.Affinity = &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{
		RequiredDuringSchedulingIgnoredDuringExecution: slices.Repeat([]corev1.PodAffinityTerm{{
			TopologyKey: corev1.LabelHostname, LabelSelector: &metav1.LabelSelector{MatchLabels: l.pod.Labels},
		}}, terms),
	}}
	l.avoids = avoidanceOf(l.pod)
	return l
}

func listener(first, last int32) *load {
	l, c := sized(100, 100), corev1.Container{}
	for port := last; port >= first; port-- {
		c.Ports = append(c.Ports, corev1.ContainerPort{HostPort: port})
	}
	l.pod.Spec.Containers = []corev1.Container{c}
	l.avoids = avoidanceOf(l.pod)
	return l
}

// dns returns a pod with the host port 53, in a container that a function can change.
func dns(change func(*corev1.PodSpec)) *load {
	l := listener(53, 53)
	change(&l.pod.Spec)
	l.avoids = avoidanceOf(l.pod)
	return l
}

func overUDP(s *corev1.PodSpec) { s.Containers[0].Ports[0].Protocol = corev1.ProtocolUDP }
func overTCP(s *corev1.PodSpec) { s.Containers[0].Ports[0].Protocol = corev1.ProtocolTCP }
func inInit(s *corev1.PodSpec)  { s.InitContainers, s.Containers = s.Containers, nil }
func inSidecar(s *corev1.PodSpec) {
	inInit(s)
	s.InitContainers[0].RestartPolicy = new(corev1.ContainerRestartPolicyAlways)
}

func TestConflictingPodsNeedTwoClients(t *testing.T) {
	for name, c := range map[string]struct {
		a, b *load
		want int
	}{
		"replicas":            {replica(1, 1), replica(1, 1), 2},
		"one has the rule":    {replica(1, 1), replica(1, 0), 2},
		"two applications":    {replica(1, 1), replica(2, 1), 1},
		"very many terms":     {replica(1, 9999), replica(1, 9999), 2},
		"one common port":     {listener(80, 90), listener(90, 99), 2},
		"no common port":      {listener(80, 89), listener(90, 99), 1},
		"two protocols":       {dns(overUDP), dns(overTCP), 1},
		"default protocol":    {listener(53, 53), dns(overTCP), 2},
		"init container":      {dns(inInit), dns(overTCP), 1},
		"sidecar":             {dns(inSidecar), dns(overTCP), 2},
		"very many ports":     {listener(1, 30000), listener(1, 30000), 2},
		"different, and many": {listener(1, 30000), listener(30001, 60000), 1},
	} {
		for _, waiting := range [][]*load{{c.a, c.b}, {c.b, c.a}} {
			if got := (&problem{newClient: machine, maxNodes: 9, waiting: waiting}).solve().clients; got != c.want {
				t.Errorf("%s: got %d clients, want %d", name, got, c.want)
			}
		}
	}
}

func TestWorkForAPairIsLimited(t *testing.T) {
	const pods = 200
	p, calls := problem{newClient: machine, maxNodes: pods}, 0
	for app := range pods {
		l := replica(app, 500)
		for i, matches := range l.avoids.terms {
			l.avoids.terms[i] = func(other *corev1.Pod) bool { calls++; return matches(other) }
		}
		p.waiting = append(p.waiting, l)
	}
	if clients := p.solve().clients; clients != pods/int(machine.pods) || calls > pods*pods*maxRuleParts {
		t.Errorf("got %d clients after %d comparisons", clients, calls)
	}
}
