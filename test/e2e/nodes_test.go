package e2e

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// clientNodes is a cluster with three real Nomad clients that can have their own Nodes.
type clientNodes struct{ fleet }

func newClientNodes(t *testing.T, on bool) clientNodes {
	return clientNodes{fleet{newTestCluster(t, func(o *devcluster.Options) {
		o.Clients, o.NoDocker, o.NodePerClient = 3, false, on
		if !on {
			o.PolicyHCL = deploynomad.Policy + deploynomad.OtherJobsPolicy
		}
		o.ExtraNomadHCL = "server {\n min_heartbeat_ttl = \"2s\"\n}\n" +
			"client {\n node_class = \"big\"\n meta {\n rack = \"r7\"\n owner = \"ops\"\n }\n}"
		o.Configure = func(c *config.Config) {
			// With a fixed accelerator, nomad-kubelet starts no VM to test KVM.
			c.VirtualNodes[0].Runtimes["nomad-vm"] = translate.Runtime{
				Driver: translate.DriverQemu, Config: map[string]any{"accelerator": "tcg"},
			}
		}
	})}}
}

// TestNodePerClient turns nodePerClient on, and then uses the Nodes. Each step leaves all clients ready.
//
//test:lane e2e-clusters test-speed
func TestNodePerClient(t *testing.T) {
	t.Parallel()
	f := newClientNodes(t, false)
	for _, step := range []struct {
		name string
		run  func(*testing.T, string)
	}{
		{"priority in Nomad", f.testNomadPriority},
		{"images in the pool", f.testPrePullInPool}, {"room in the pool", f.testRoomInPool},
		{"turning it on", f.testTurnOn}, {"permissions", f.testPermissions}, {"scheduling", f.testScheduling},
		{"other jobs", f.testOtherJobs}, {"room on Nodes", f.testRoomOnNodes},
		{"drains", f.testDrains}, {"example", f.testExample},
		{"move a claim", f.testMoveClaim}, {"images on Nodes", f.testPrePullOnNodes},
		{"harmful changes", f.testHarmfulChanges}, {"limits and pressure", f.testLimitsAndPressure},
		{"unequal clients", f.testUnequalClients},
	} {
		if !t.Run(step.name, func(t *testing.T) {
			ns := namespace(t, f.kube)
			defer f.describeIfFailed(t, ns)
			step.run(t, ns)
		}) {
			t.Log(f.kubectl(t, "describe", "nodes"))
			return
		}
	}
}

// TestTopNodes checks with metrics-server that each Node reports its own client.
//
//test:lane test-monitoring
func TestTopNodes(t *testing.T) {
	f := newClientNodes(t, true)
	ns, nodes := namespace(t, f.kube), f.nodes(t, 3)
	f.run(t, ns, pod("busy", "while :; do :; done", onNode(nodes["client-2"])))
	must(t, f.StartMetricsServer(t.Context()))
	eventually(t, time.Minute, "kubectl top shows the three Nodes, and the pod", func() error {
		top, _ := f.tryKubectl(t, "top", "nodes")
		pods, _ := f.tryKubectl(t, "-n", ns, "top", "pods")
		rows := regexp.MustCompile(`(?m)^nomad-vnode-\d +[1-9]\d*m? +\d+% +[1-9]\d*Mi +\d+%`).FindAllString(top, -1)
		if len(rows) != 3 || !regexp.MustCompile(`(?m)^busy +[1-9]\d+m`).MatchString(pods) {
			return errors.New(top + pods)
		}
		return nil
	})
}

func (f clientNodes) tryKubectl(t *testing.T, args ...string) (string, error) {
	return testbed.Kubectl(t.Context(), f.Cluster, "", args...)
}

func (f clientNodes) kubectl(t *testing.T, args ...string) string {
	t.Helper()
	return testbed.MustKubectl(t, f.Cluster, "", args...)
}

// restartWith restarts nomad-kubelet with nodePerClient, and with other changes.
func (f clientNodes) restartWith(t *testing.T, change func(*config.Config)) {
	t.Helper()
	c := f.Config()
	f.opts.Configure(c)
	vn := &c.VirtualNodes[0]
	vn.NodePerClient, vn.MaxClients, vn.ClientMeta = true, 5, []string{"rack"}
	change(c)
	data, err := yaml.Marshal(c)
	must(t, errors.Join(err, os.WriteFile(f.ConfigFile(), data, 0o600)))
	must(t, f.AllowNodes(t.Context(), vn.ClientNodeNames()...))
	must(t, f.Stop(t.Context(), devcluster.NomadKubelet))
	f.start(t, devcluster.NomadKubelet)
}

// nodes waits until exactly n clients have a Node, and all of them take pods. It returns them by the client's name.
func (f clientNodes) nodes(t *testing.T, n int) (byClient map[string]*corev1.Node) {
	t.Helper()
	eventually(t, time.Minute, fmt.Sprintf("%d clients have an open Node", n), func() error {
		list, err := f.kube.CoreV1().Nodes().List(t.Context(), metav1.ListOptions{LabelSelector: nodelabels.ClientID})
		must(t, err)
		byClient = map[string]*corev1.Node{}
		for _, node := range list.Items {
			byClient[node.Labels[nodelabels.ClientName]] = &node
			if slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool {
				return t.Key != config.TaintKey && t.Key != nodelabels.TaintRefused
			}) || statusOfNode(&node, corev1.NodeReady) != corev1.ConditionTrue {
				return fmt.Errorf("%s has the taints %v", node.Name, node.Spec.Taints)
			}
		}
		if len(list.Items) != n || len(byClient) != n {
			return fmt.Errorf("%d Nodes for the clients %v", len(list.Items), slices.Sorted(maps.Keys(byClient)))
		}
		return nil
	})
	return byClient
}

// awaitNode waits until a Node passes a check. The argument of the check is nil while the Node does not exist.
func (f clientNodes) awaitNode(t *testing.T, name, what string, check func(*corev1.Node) bool) {
	t.Helper()
	eventually(t, time.Minute, "Node "+name+" "+what, func() error {
		list, err := f.kube.CoreV1().Nodes().List(t.Context(), metav1.ListOptions{FieldSelector: "metadata.name=" + name})
		must(t, err)
		var node *corev1.Node
		if len(list.Items) > 0 {
			node = &list.Items[0]
		}
		if !check(node) {
			return errors.New(toJSON(t, node))
		}
		return nil
	})
}

func statusOfNode(n *corev1.Node, kind corev1.NodeConditionType) corev1.ConditionStatus {
	for _, c := range n.Status.Conditions {
		if c.Type == kind {
			return c.Status
		}
	}
	return ""
}

func tainted(key string) func(*corev1.Node) bool {
	return func(n *corev1.Node) bool {
		return slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Key == key })
	}
}

func deletedNode(n *corev1.Node) bool { return n == nil }

// onNode makes kube-scheduler choose a Node.
func onNode(n *corev1.Node) option {
	return func(p *corev1.Pod) { p.Spec.NodeSelector[corev1.LabelHostname] = n.Name }
}

// claim creates the claim "data".
func (f clientNodes) claim(t *testing.T, ns string) {
	t.Helper()
	claims := f.kube.CoreV1().PersistentVolumeClaims(ns)
	_, err := claims.Create(t.Context(), newClaim("data", "1Mi"), metav1.CreateOptions{})
	must(t, err)
}
