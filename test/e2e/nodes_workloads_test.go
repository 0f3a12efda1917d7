package e2e

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

var oneOnEach = map[string]int{"client-1": 1, "client-2": 1, "client-3": 1}

// nearNode makes kube-scheduler prefer a Node.
func nearNode(n *corev1.Node) option {
	return func(p *corev1.Pod) {
		p.Spec.Affinity = &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{
			PreferredDuringSchedulingIgnoredDuringExecution: []corev1.PreferredSchedulingTerm{{
				Weight: 100, Preference: corev1.NodeSelectorTerm{MatchExpressions: []corev1.NodeSelectorRequirement{{
					Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{n.Name},
				}}},
			}},
		}}
	}
}

func (f clientNodes) daemonSet(t *testing.T, ns string) {
	t.Helper()
	set := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Name: "daemon"}}
	set.Spec.Selector, set.Spec.Template = workloadOf("daemon", mock)
	_, err := f.kube.AppsV1().DaemonSets(ns).Create(t.Context(), set, metav1.CreateOptions{})
	must(t, err)
	if got := f.awaitReady(t, ns, "daemon", 3); !maps.Equal(got, oneOnEach) {
		t.Errorf("the pods of the DaemonSet are on %v", got)
	}
}

func (f clientNodes) testScheduling(t *testing.T, ns string) {
	nodes := f.nodes(t, 3)
	f.daemonSet(t, ns)
	// client-2 is the only client of dc2.
	selector, _ := workloadOf("zones")
	f.deploy(t, ns, "zones", 6, mock, func(p *corev1.Pod) {
		p.Spec.TopologySpreadConstraints = []corev1.TopologySpreadConstraint{{
			MaxSkew: 1, TopologyKey: corev1.LabelTopologyZone, WhenUnsatisfiable: corev1.DoNotSchedule,
			LabelSelector: selector,
		}}
	})
	if got := f.awaitReady(t, ns, "zones", 6); got["client-2"] != 3 {
		t.Errorf("got %v, want 3 pods in each datacenter", got)
	}
	for _, p := range f.pods(t, ns, "") {
		if want := nodes[clientOf(&p)].Name; p.Spec.NodeName != want {
			t.Errorf("pod %s of Node %s runs on the client of %s", p.Name, p.Spec.NodeName, want)
		}
	}

	// A volume is made on the client of its first pod, and later pods follow it.
	f.claim(t, ns)
	f.run(t, ns, pod("first", obedient, mountClaim("data"), onNode(nodes["client-3"])))
	p := f.run(t, ns, pod("second", obedient, mountClaim("data"), nearNode(nodes["client-1"])))
	if clientOf(p) != "client-3" {
		t.Errorf("the second pod of the claim is on %s", clientOf(p))
	}
}

func (f clientNodes) testDrains(t *testing.T, ns string) {
	nodes := f.nodes(t, 3)
	f.daemonSet(t, ns)
	for client, drain := range map[string]func(node, id string) (undo func()){
		"client-2": func(node, _ string) func() {
			f.kubectl(t, "drain", node, "--ignore-daemonsets", "--force")
			return func() { f.kubectl(t, "uncordon", node) }
		},
		"client-3": func(node, id string) func() {
			_, err := f.nomad.Nodes().UpdateDrain(id, &api.DrainSpec{Deadline: time.Hour}, false, nil)
			must(t, err)
			f.awaitNode(t, node, "is ineligible", func(n *corev1.Node) bool {
				return tainted(nodelabels.TaintIneligible)(n) && statusOfNode(n, "nomad-kubelet.io/Eligible") == "False"
			})
			return func() {
				eventually(t, time.Minute, "the drain is complete", func() error {
					_, err := f.nomad.Nodes().ToggleEligibility(id, true, nil) // fails during a drain
					return err
				})
			}
		},
	} {
		f.deploy(t, ns, client, 1, mock, nearNode(nodes[client]))
		if got := f.awaitReady(t, ns, client, 1); got[client] != 1 {
			t.Fatalf("the pod is on %v, want %s", got, client)
		}
		first := &f.pods(t, ns, client)[0]
		undo := drain(nodes[client].Name, f.clientID(t, client))
		awaitGone(t, f.kube, first, time.Minute)
		if got := f.awaitReady(t, ns, client, 1); got[client] != 0 {
			t.Errorf("the replacement is on %v", got)
		}
		undo()
		f.nodes(t, 3)
		f.awaitReady(t, ns, "daemon", 3)
	}
}

func (f clientNodes) testExample(t *testing.T, ns string) {
	node, m := f.nodes(t, 3)["client-3"], f.Machines()[2]
	f.kubectl(t, "-n", ns, "apply", "-f", "../../examples/replicas")
	if got := f.awaitReady(t, ns, "replicas", 3); !maps.Equal(got, oneOnEach) {
		t.Fatalf("the replicas are on %v", got)
	}
	call := func() error {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		page, err := f.kube.CoreV1().Services(ns).ProxyGet("", "replicas", "http", "/", nil).DoRaw(ctx)
		if err == nil && !strings.HasPrefix(string(page), "Hello from nomad-vnode-") {
			err = errors.New(string(page))
		}
		return err
	}
	eventually(t, 10*time.Second, "the Service answers", call)
	f.awaitRunningInNomad(t, ns)
	must(t, m.Kill(t.Context()))
	f.awaitNode(t, node.Name, "is unreachable", func(n *corev1.Node) bool {
		eventually(t, 20*time.Second, "a repeated call gets an answer", call)
		return statusOfNode(n, corev1.NodeReady) == corev1.ConditionUnknown && tainted(corev1.TaintNodeUnreachable)(n)
	})
	f.awaitReady(t, ns, "replicas", 2)
	eventually(t, 10*time.Second, "20 calls in a row get an answer", func() (err error) {
		for i := 0; i < 20 && err == nil; i++ {
			err = call()
		}
		return err
	})

	// The Node goes when its client is declared gone. A client that joins gets a Node, and the third replica.
	_, _, err := f.nomad.Nodes().Purge(node.Labels[nodelabels.ClientID], nil)
	must(t, err)
	f.awaitNode(t, node.Name, "is deleted", deletedNode)
	must(t, m.Start(t.Context()))
	if got := f.awaitReady(t, ns, "replicas", 3); !maps.Equal(got, oneOnEach) {
		t.Errorf("the replicas are on %v", got)
	}
}

func (f clientNodes) testLimitsAndPressure(t *testing.T, ns string) {
	before := f.nodes(t, 3)
	eventually(t, time.Minute, "the earlier pods are gone", func() error {
		if n := len(f.pods(t, "", "")); n > 0 {
			return fmt.Errorf("%d are left", n)
		}
		return nil
	})
	f.restartWith(t, func(c *config.Config) { c.VirtualNodes[0].Limits = config.Limits{"cpu": "200m"} })
	request := func(p *corev1.Pod) {
		p.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("100m")}
	}
	first := f.run(t, ns, pod("first", "", mock, request, onNode(before["client-1"])))
	f.run(t, ns, pod("second", "", mock, request, onNode(before["client-2"])))
	third := create(t, f.kube, ns, pod("third", "", mock, request, onNode(before["client-3"])))
	awaitEventWith(t, f.kube, third, "FailedPlacement", "limits.cpu (200m)")
	remove(t, f.kube, first, nil)
	if third = await(t, f.kube, third, 30*time.Second, "ready", ready); clientOf(third) != "client-3" {
		t.Errorf("after a restart, the Node of client-3 represents %s", clientOf(third))
	}

	f.restartWith(t, func(c *config.Config) { c.DiskPressure.MinFree = "99%" })
	f.acceptHarm(t)
	f.restartWith(t, func(c *config.Config) { c.DiskPressure.MinFree = "99%" })
	f.awaitNode(t, before["client-1"].Name, "has disk pressure", tainted(corev1.TaintNodeDiskPressure))
}
