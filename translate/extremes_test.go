package translate

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate/podspec"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// instructionsOf returns what the runtime and the agent learn about a pod's first container.
func instructionsOf(t *testing.T, p *corev1.Pod, in Inputs) (runtime runtimespec.Container, agent podspec.Container) {
	t.Helper()
	if err := json.Unmarshal([]byte(mustTask(t, p, in).Env[runtimespec.Variable]), &runtime); err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(runtime.Lifecycle, &agent); err != nil {
		t.Fatal(err)
	}
	return runtime, agent
}

func TestGracePeriodOfAWeek(t *testing.T) {
	const week = 7 * 24 * 3600
	pod := podWith(func(p *corev1.Pod, _ *corev1.Container) { p.Spec.TerminationGracePeriodSeconds = new(int64(week)) })
	_, agent := instructionsOf(t, pod, testInputs())
	if timeout := *mustTask(t, pod, testInputs()).KillTimeout; timeout != week*time.Second || agent.Grace != week {
		t.Errorf("Nomad waits %s, and the agent %d seconds", timeout, agent.Grace)
	}
}

func TestAgentSendsTheSignalsThatNomadLacks(t *testing.T) {
	for signal, forNomad := range map[corev1.Signal]string{corev1.SIGQUIT: "SIGQUIT", corev1.SIGRTMINPLUS3: ""} {
		pod := podWith(func(_ *corev1.Pod, c *corev1.Container) { c.Lifecycle = &corev1.Lifecycle{StopSignal: &signal} })
		_, agent := instructionsOf(t, pod, testInputs())
		if got := mustTask(t, pod, testInputs()).KillSignal; got != forNomad || agent.StopSignal != string(signal) {
			t.Errorf("%s: Nomad sends %q, and the agent %q", signal, got, agent.StopSignal)
		}
	}
}

// Nomad mounts a host volume at a temporary path if it would expand the real one.
func TestMountPathOfNomadStaysText(t *testing.T) {
	for _, path := range []string{"/a/${x}", "/a/$${x}", "/a/%{x}"} {
		in := testInputs()
		in.Offline = true // assumes a host volume
		pod := podWith(func(p *corev1.Pod, c *corev1.Container) {
			p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{
				PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "c"},
			}}}
			c.VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: path}}
		})
		at := *mustTask(t, pod, in).VolumeMounts[0].Destination
		if runtime, _ := instructionsOf(t, pod, in); strings.Contains(at, "${") || at != path && runtime.Moved[at] != path {
			t.Errorf("%s is mounted at %s, and the runtime moves %v", path, at, runtime.Moved)
		}
	}
}

// A pod has as many name servers of its own as on a kubelet, whose pods have only the cluster's DNS.
func TestCacheLeavesRoomForNameservers(t *testing.T) {
	const cache, cluster, a, b, c = "169.254.20.53", "10.96.0.10", "192.0.2.1", "192.0.2.2", "192.0.2.3"
	for _, tc := range []struct {
		node, own, want []string
		noted           bool
	}{
		{[]string{cache, cluster}, []string{a}, []string{cache, cluster, a}, false},
		{[]string{cache, cluster}, []string{cluster, a}, []string{cache, cluster, a}, false},
		{[]string{cache, cluster}, []string{a, b}, []string{cluster, a, b}, false},
		{[]string{cache, cluster}, []string{a, b, c}, []string{cluster, a, b}, true},
		{[]string{cache}, []string{a, b, c}, []string{cache, a, b}, true},
	} {
		in := testInputs()
		in.Node.ClusterDNS = tc.node
		res, err := Job(podWith(func(p *corev1.Pod, _ *corev1.Container) {
			p.Spec.DNSConfig = &corev1.PodDNSConfig{Nameservers: tc.own}
		}), in)
		if err != nil {
			t.Fatal(err)
		}
		if got := res.Job.TaskGroups[0].Networks[0].DNS.Servers; !slices.Equal(got, tc.want) || len(res.Notes) > 0 != tc.noted {
			t.Errorf("%v and %v: got %v with the notes %v", tc.node, tc.own, got, res.Notes)
		}
	}
}

// Our own option does not count for the limit.
func TestLengthOfDNSOptions(t *testing.T) {
	for length, rejected := range map[int]bool{maxOptionChars: false, maxOptionChars + 1: true} {
		_, err := Job(podWith(func(p *corev1.Pod, _ *corev1.Container) {
			p.Spec.DNSConfig = &corev1.PodDNSConfig{Options: []corev1.PodDNSConfigOption{{Name: strings.Repeat("a", length)}}}
		}), testInputs())
		if strings.Contains(fmt.Sprint(err), "spec.dnsConfig.options") != rejected {
			t.Errorf("%d characters: got the error %v", length, err)
		}
	}
}

// The checks of placement rules refuse only what Nomad refuses. TestNomadAcceptsEachJob tests the reverse.
func TestValidPlacementValues(t *testing.T) {
	for operator, values := range map[string][]string{
		"version": {"1", ">= 1.2, ~> v3.0-beta1+a", "1.2.3.4.5", ">=1.2beta", "=1-1"},
		"semver":  {">= 1.2", ">= 1.2.3-a.1+b, != v2", "<=1.2.3.4"},
		"regexp":  {`^(a|b)\d+$`, `(?i)(?P<n>\pL\p{Greek})`, `\(?<a`},
	} {
		for _, value := range values {
			if err := (&placementRule{Operator: operator, Value: value}).checkValue(new(regexpSize)); err != nil {
				t.Error(err)
			}
		}
	}
}
