package e2e

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/configguard"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
)

// testHarmfulChanges has a pod on client-1, a claim without a pod on client-2, and a DaemonSet on client-3.
func (f clientNodes) testHarmfulChanges(t *testing.T, ns string) {
	labelled := func(c *config.Config) { c.NodeLabels = map[string]string{"tier": "a"} }
	f.restartWith(t, labelled)
	nodes := f.nodes(t, 3)
	set := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Name: "logs"}}
	set.Spec.Selector, set.Spec.Template = workloadOf("logs", mock, onNode(nodes["client-3"]), func(p *corev1.Pod) {
		p.Spec.NodeSelector["tier"], p.Spec.NodeSelector[config.MetaLabelPrefix+"rack"] = "a", "r7"
		p.Spec.Tolerations = []corev1.Toleration{{Operator: corev1.TolerationOpExists}}
	})
	_, err := f.kube.AppsV1().DaemonSets(ns).Create(t.Context(), set, metav1.CreateOptions{})
	must(t, err)
	f.claim(t, ns)
	f.run(t, ns, pod("web", obedient, onNode(nodes["client-1"])))
	remove(t, f.kube, f.run(t, ns, pod("writer", obedient, mountClaim("data"), onNode(nodes["client-2"]))), new(int64(0)))
	f.awaitReady(t, ns, "logs", 1)
	f.checkVerdicts(t, ns)

	state := func() string {
		return f.kubectl(t, "-n", ns, "get", "pods", "-o=jsonpath={..uid} {..phase} {..deletionTimestamp} {..containerID} {..ready}")
	}
	before := state()
	for i, when := range []string{"with the stored configuration", "after a release that has stored none"} {
		if i > 0 {
			f.kubectl(t, "-n", "kube-system", "delete", "lease", "nomad-kubelet-config")
		}
		f.restartWith(t, func(c *config.Config) {
			labelled(c)
			vn := &c.VirtualNodes[0]
			c.Cluster, vn.Namespace, vn.NodePool = "other", "other", "other"
			vn.Taints = &[]corev1.Taint{{Key: "new", Effect: corev1.TaintEffectNoExecute}}
		})
		// The new leader is at work when it has started a pod.
		remove(t, f.kube, f.run(t, ns, pod("new", "", mock, onNode(nodes["client-1"]))), new(int64(0)))
		f.kubectl(t, "-n", ns, "exec", "web", "--", "true")
		if after := state(); after != before {
			t.Fatalf("%s, the pods have changed from\n%s\nto\n%s", when, before, after)
		}
		out, _ := runNomadKubelet(t, "doctor", "--config", f.ConfigFile())
		if !regexp.MustCompile(`(?s)fail +cluster.*fail +\S+namespace.*` + ns + `/web.*fail +\S+nodePool.*fail +\S+taints`).MatchString(out) {
			t.Errorf("%s, doctor does not name the keys and the pod:\n%s", when, out)
		}
	}
	f.kubectl(t, "-n", ns, "delete", "daemonset/logs", "pod/web", "pvc/data")
}

// acceptHarm runs the command with which doctor offers to apply a change that is held back.
func (f clientNodes) acceptHarm(t *testing.T) {
	out, _ := runNomadKubelet(t, "doctor", "--config", f.ConfigFile())
	command := regexp.MustCompile(`kubectl (.* annotate lease .*)`).FindStringSubmatch(out)
	if command == nil {
		t.Fatalf("doctor names no change:\n%s", out)
	}
	f.kubectl(t, strings.Fields(command[1])...)
}

func (f clientNodes) checkVerdicts(t *testing.T, ns string) {
	const pods = "logs web"
	victims := regexp.MustCompile(ns + `/([a-z]+)`)
	for change, want := range map[string]string{
		"logLevel: debug":                  "",
		"cluster: other":                   "cluster " + pods + " data",
		"diskPressure: {minFree: 1Mi}":     "",
		"diskPressure: {minFree: 99.9%}":   "diskPressure " + pods,
		"nomad: {region: other}":           "nomad " + pods + " data",
		"nomad: {region: global}":          "",
		"name: other":                      "name " + pods,
		"{name: other, nodePerClient: no}": "name " + pods + " data",
		"namespace: other":                 "namespace " + pods,
		"nodePerClient: false":             "nodePerClient " + pods,
		"maxClients: 50":                   "",
		"maxClients: 0":                    "maxClients " + pods + " data",
		"nodePool: all":                    "",
		"nodePool: gpu":                    "nodePool " + pods + " data",
		"datacenters: ['dc*']":             "",
		"datacenters: [dc1, dc3]":          "datacenters data",
		"labels: {more: b}":                "",
		"labels: {tier: b}":                "labels logs",
		"clientMeta: [owner]":              "clientMeta logs",

		"taints: [{key: a, effect: NoSchedule}]":                     "",
		"taints: [{key: a, effect: NoExecute}]":                      "taints web",
		"nomad: {address: '" + nomadtest.Start(t, "").Address + "'}": "nomad " + pods + " data",
	} {
		c, err := config.Load[config.Config](f.ConfigFile())
		must(t, err)
		if yaml.UnmarshalStrict([]byte(change), c) != nil {
			must(t, yaml.UnmarshalStrict([]byte(change), &c.VirtualNodes[0]))
		}
		guard := configguard.Guard{Kube: f.kube, Connect: connect.Nomad, Installed: c}
		v, err := guard.Review(t.Context(), c)
		must(t, err)
		var got []string
		for _, conflict := range v.Conflicts {
			got = append(got, strings.TrimPrefix(conflict.Key, "virtualNodes[nomad]."))
			for _, m := range victims.FindAllStringSubmatch(fmt.Sprint(conflict.Victims), -1) {
				got = append(got, m[1])
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got %v, want %q", change, v.Conflicts, want)
		}
		if again, err := guard.Review(t.Context(), v.Safe); err != nil || len(again.Conflicts) > 0 {
			t.Errorf("%s: the safe configuration has the conflicts %v (%v)", change, again.Conflicts, err)
		}
		if want != "" && guard.Apply(t.Context(), c) == nil {
			t.Fatalf("%s: a waiting replica could lead with this change", change)
		}
	}
}
