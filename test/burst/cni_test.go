package burst

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/emulation"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

const (
	policyAPI = "networking.k8s.io/v1"
	admitsApp = "spec: {podSelector: {matchLabels: {app: db}}, ingress: [{from: [%s]}]}"
)

// fromApp returns a peer for an app in all namespaces.
func fromApp(app string) string {
	return "{namespaceSelector: {}, podSelector: {matchLabels: {app: " + app + "}}}"
}

func doctorReport() string {
	out, _ := exec.Command(binDir+"/nomad-kubelet", "doctor", "--config", cluster.ConfigFile()).CombinedOutput()
	return strings.Join(strings.Fields(string(out)), " ")
}

// The long form of the peers in TestRefusalsOfCiliumAndCalico. Package cnipolicy tests the kinds of rules.
func TestPeersOfCilium(t *testing.T) {
	const cilium, kind = "cilium.io/v2", "CiliumNetworkPolicy"
	s, other := fullScene(t), newScene(t)
	other.apply(policyAPI, "NetworkPolicy", "early", fmt.Sprintf(admitsApp, fromApp("early")))
	s.pod("early", 100)
	s.awaitReady("early", 0, 1)
	if out := doctorReport(); strings.Contains(out, "unknown to Cilium") {
		t.Errorf("without Cilium: %s", out)
	}

	s.policyCRD(cilium, kind, "Namespaced")
	s.awaitEvent("early", "UnknownToCilium", "NetworkPolicy "+other.ns+"/early")
	if out := doctorReport(); !strings.Contains(out, "pods unknown to Cilium 1, of Pod "+s.ns+"/early") {
		t.Errorf("the doctor does not name the pod: %s", out)
	}

	block := func(text string) {
		other.apply(policyAPI, "NetworkPolicy", "nomad", fmt.Sprintf(admitsApp, "{ipBlock: {"+text+"}}"))
	}
	other.apply(policyAPI, "NetworkPolicy", "web", fmt.Sprintf(admitsApp, fromApp("web")))
	block("cidr: 10.0.0.0/8, except: [10.77.3.0/24]")
	s.apply("v1", "Service", "api", "spec: {selector: {app: api}, ports: [{port: 80}]}")
	other.apply(cilium, kind, "calls",
		"spec: {endpointSelector: {}, egress: [{toServices: [{k8sService: {serviceName: api, namespace: "+s.ns+"}}]}]}")
	s.pod("web", 100)
	s.pod("api", 100)
	s.wantRefused("web", "NetworkPolicy "+other.ns+"/web selects")
	s.wantRefused("api", "toCIDR 10.77.0.0/16")
	block("cidr: 10.77.0.0/16")
	s.awaitReady("web", 0, 1)
	s.configure(func(n *config.VirtualNode) { n.Burst.IgnoreNetworkPolicies = true })
	s.awaitReady("api", 0, 1)
}

func TestLabelWithCilium(t *testing.T) {
	s, other := newScene(t), newScene(t)
	s.policyCRD("cilium.io/v2", "CiliumNetworkPolicy", "Namespaced")
	s.label("run=always")
	s.wantNew("virtual-kubelet")
	create := func(app string) string {
		pod := `{"apiVersion": "v1", "kind": "Pod", ` + string(s.template(app, 1, "metadata: {name: new}")[1:])
		return testbed.MustKubectl(s, cluster, pod, "-n", s.ns, "create", "--dry-run=server", "-f-")
	}
	awaitWarning := func(app, text string) {
		s.await("the warning "+text, func() bool { return strings.Contains(create(app), text) })
	}
	s.apply(policyAPI, "NetworkPolicy", "db", fmt.Sprintf(admitsApp, fromApp("front")))
	s.pod("db", 1)
	s.awaitReady("db", 0, 1)
	other.apply(policyAPI, "NetworkPolicy", "db", fmt.Sprintf(admitsApp, fromApp("back")))
	awaitWarning("back", "a NetworkPolicy of another namespace selects the pod")
	if out := create("front"); strings.Contains(out, "Cilium") {
		t.Errorf("the policy selects only a pod on Nomad: %s", out)
	}
	s.pod("exempt", 1, optOut, "metadata: {name: exempt, labels: {app: db}}")
	awaitWarning("front", "NetworkPolicy "+s.ns+"/db selects the pod")
	s.label("network-policies=ignore")
	if out := create("front"); strings.Contains(out, "Cilium") {
		t.Errorf("the namespace ignores policies: %s", out)
	}
}

// TestUpdateOfCalico follows docs/install/platforms.md.
func TestUpdateOfCalico(t *testing.T) {
	s := newScene(t)
	system := func(stdin string, args ...string) string {
		return testbed.MustKubectl(s, cluster, stdin, append([]string{"-n", metav1.NamespaceSystem}, args...)...)
	}
	await := func(what string, done func(appsv1.DaemonSetStatus) bool) {
		s.await(what, func() bool {
			set, err := kube.AppsV1().DaemonSets(metav1.NamespaceSystem).Get(t.Context(), "calico-node", metav1.GetOptions{})
			return err == nil && set.Status.ObservedGeneration == set.Generation && done(set.Status)
		})
	}
	// has reports whether a pod of a version is on a node, and is not being deleted.
	has := func(node, version string) bool {
		pods, err := kube.CoreV1().Pods(metav1.NamespaceSystem).List(t.Context(),
			metav1.ListOptions{LabelSelector: "k8s-app=calico-node,version=" + version})
		s.must(err)
		return slices.ContainsFunc(pods.Items, func(p corev1.Pod) bool {
			return p.Spec.NodeName == node && p.DeletionTimestamp == nil
		})
	}
	update := func(version string) {
		system(strings.Replace(emulation.CalicoNode, "{labels: {", "{labels: {version: "+version+", ", 1), "apply", "-f-")
	}
	finished := func(st appsv1.DaemonSetStatus) bool {
		return st.DesiredNumberScheduled == 1 && st.UpdatedNumberScheduled == 1 && st.NumberAvailable == 1 &&
			st.NumberMisscheduled == 0
	}
	defer system("", "delete", "daemonset", "calico-node", "--cascade=foreground")
	update("first")
	await("one of two pods runs",
		func(st appsv1.DaemonSetStatus) bool { return st.CurrentNumberScheduled == 2 && st.NumberAvailable == 1 })

	// The controller deletes all pods that its budget allows before it writes the status.
	update("second")
	s.await("the virtual node has the update", func() bool { return has(virtual, "second") })
	await("the controller has seen that pod",
		func(st appsv1.DaemonSetStatus) bool { return st.UpdatedNumberScheduled >= 1 })
	if !has(home, "first") {
		t.Fatal("the virtual node has not blocked the update")
	}

	step := testbed.Commands(t, "install/platforms.md", "Calico and Canal")
	step = step[:slices.IndexFunc(step, func(line string) bool { return strings.Contains(line, "installation") })]
	cmd := exec.Command("sh", "-ec", "PATH="+binDir+":$PATH\n"+strings.Join(step, "\n"))
	cmd.Env = cluster.UserEnv()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	await("the update has finished", finished)
	// A later manifest keeps the patch.
	update("third")
	s.await("the regular node has the next update", func() bool { return has(home, "third") })
	await("the next update has finished", finished)
}
