package burst

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/guide"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// The commands in the documentation work. They wait until pods run on Nomad, and until they are back.
//
//test:lane test-burst-short
func TestPages(t *testing.T) {
	guide.Read(t, "docs/start/first-burst.md").Follow(t, cluster)
	pages := []string{"docs/scale/burst-rules.md", "examples/burst-native/README.md"}
	for _, page := range pages {
		if err := testbed.RunPage(t.Context(), cluster, page); err != nil {
			t.Fatal(err)
		}
	}
}

// The command tests Services only if there is a pod network, which the cluster of test/install lacks.
//
//test:lane test-burst-short
func TestPagesServiceCalls(t *testing.T) {
	t.Setenv("PATH", binDir+":"+os.Getenv("PATH"))
	out, err := exec.Command("nomad-kubelet", "test", "--kubeconfig", cluster.KubeconfigFile()).CombinedOutput()
	// The lines about the progress of a slow run also name a step.
	passed := regexp.MustCompile(`(?m)^ +ok .* calls Service `)
	if err != nil || len(passed.FindAll(out, -1)) != 2 {
		t.Errorf("got error %v, want two calls:\n%s", err, out)
	}
}

// Pods with a hand-written toleration use Nomad only when home is full. A scale-down deletes them first.
func TestHomeFirst(t *testing.T) {
	s := newScene(t)
	s.deploy("app", 10, 200, tolerating)
	s.awaitReady("app", 10, 0)
	s.kubectl("scale", "deployment/app", "--replicas=13")
	s.awaitReady("app", 10, 3)
	s.kubectl("scale", "deployment/app", "--replicas=10")
	s.awaitReady("app", 10, 0)
}

// Pods do not burst before their time, and use capacity that becomes free at home meanwhile.
func TestWait(t *testing.T) {
	const wait = 12 * time.Second
	s := newScene(t)
	s.configure(func(n *config.VirtualNode) { n.Burst.After.Duration = wait })
	s.fill("filler", 1800)
	s.fill("small", 200)
	start := time.Now()
	s.deploy("app", 4, 100)
	s.awaitEvent("app", "FailedScheduling", "")
	s.free("small")
	s.awaitEvent("app", "BurstAllowed", "node nomad")
	if took := time.Since(start); took < wait-time.Second { // conditions have whole seconds
		t.Errorf("a pod burst after %s, want %s", took, wait)
	}
	s.awaitReady("app", 2, 2)
	for _, series := range []string{`burst_decisions_total{node="nomad",result="allowed"}`, "burst_wait_seconds_count"} {
		if got := s.metric(series); got != 2 {
			t.Errorf("%s is %v, want 2", series, got)
		}
	}
}

// At the limit of the virtual node, pods wait for whichever side has capacity first.
//
//test:lane test-burst-short
func TestLimits(t *testing.T) {
	s := fullScene(t)
	s.configure(func(n *config.VirtualNode) { n.Limits["cpu"], n.Burst.Home = "200m", nil })
	s.kubectl("wait", "node/nomad", "--for=jsonpath={.status.allocatable.cpu}=200m")
	s.apply("networking.k8s.io/v1", "NetworkPolicy", "deny", "spec: {podSelector: {}}") // the node enforces it
	s.deploy("app", 4, 100)
	s.await("all pods can burst", func() bool { return s.events("app", "BurstAllowed", "") == 4 })
	s.awaitReady("app", 0, 2)
	s.free("filler")
	s.awaitReady("app", 2, 2)
}

func (s *scene) claim(name, class string) (change string) {
	s.apply("v1", "PersistentVolumeClaim", name,
		"spec: {storageClassName: "+class+", accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}")
	return "spec: {runtimeClassName: null, volumes: [{name: v, persistentVolumeClaim: {claimName: " + name + "}}]}"
}

// Each refusal is one event with the reason. A pod bursts when the reason ends.
//
//test:lane test-burst-short
func TestRefusals(t *testing.T) {
	s, other := fullScene(t), newScene(t)
	s.configure(func(n *config.VirtualNode) {
		n.NetworkPolicies = false
		n.Burst.PodSelector.MatchExpressions = []metav1.LabelSelectorRequirement{{Key: "skip", Operator: "DoesNotExist"}}
	})
	s.kubectl("label", "namespace", other.ns, "burst-")
	s.apply("networking.k8s.io/v1", "NetworkPolicy", "deny", "spec: {podSelector: {matchLabels: {app: policy}}}")
	s.apply("storage.k8s.io/v1", "StorageClass", "cloud", "provisioner: cloud\nvolumeBindingMode: WaitForFirstConsumer")
	cases := map[string]struct{ change, reason string }{
		"never":    {"metadata: {labels: {nomad-kubelet.io/burst: never}}", "nomad-kubelet.io/burst=never"},
		"skipped":  {"metadata: {labels: {skip: x}}", "burst.podSelector"},
		"selector": {"spec: {nodeSelector: {disk: ssd}}", "spec.nodeSelector"},
		"policy":   {"{}", "NetworkPolicy deny"},
		"hostpath": {"spec: {volumes: [{name: v, hostPath: {path: /etc}}]}", "spec.volumes[v].hostPath"},
		"claim":    {s.claim("data", "cloud"), "spec.volumes[v]: the claim cannot be mounted"},
		"huge":     {"spec: {containers: [{name: c, resources: {requests: {memory: 9Ti}}}]}", "no Nomad client"},
	}
	for name, c := range cases {
		s.pod(name, 100, c.change)
	}
	s.apply("apps/v1", "DaemonSet", "daemon",
		fmt.Sprintf("spec: {selector: {matchLabels: {app: daemon}}, template: %s}", s.template("daemon", 100)))
	other.pod("other", 100)
	system := &scene{TB: t, ns: "kube-system", timeout: s.timeout}
	s.kubectl("label", "namespace", system.ns, "burst=enabled")
	system.pod("system", 100)
	defer system.free("system")

	system.awaitEvent("system", "BurstRefused", "kube-system never burst")
	other.awaitEvent("other", "BurstRefused", "burst.namespaceSelector")
	s.awaitEvent("daemon", "BurstRefused", "DaemonSet")
	for name, c := range cases {
		s.awaitEvent(name, "BurstRefused", c.reason)
	}
	s.kubectl("label", "namespace", other.ns, "burst=enabled")
	other.awaitReady("other", 0, 1)
	s.kubectl("delete", "networkpolicy", "deny") // this also checks all other pods again
	s.awaitReady("policy", 0, 1)
	if yes, no := s.events("", "BurstAllowed", ""), s.events("", "BurstRefused", ""); yes != 1 || no != len(cases)+1 {
		t.Errorf("got %d allowed pods and %d refusals, want 1 and %d", yes, no, len(cases)+1)
	}
}

func TestNomadUnreachable(t *testing.T) {
	s := fullScene(t)
	s.must(cluster.Stop(t.Context(), devcluster.Nomad))
	start := func() { s.must(cluster.Start(t.Context(), devcluster.Nomad)) }
	defer start()
	s.pod("app", 100)
	s.awaitEvent("app", "BurstRefused", "dry run in Nomad failed")
	start()
	s.awaitReady("app", 0, 1)
}

// If the client becomes unsuitable after the dry run, the pod is evicted, and its replacement runs at home.
func TestCapacityLostAfterPlan(t *testing.T) {
	s := fullScene(t)
	s.configure(func(n *config.VirtualNode) { n.Burst.PlacementTimeout = &metav1.Duration{Duration: 3 * time.Second} })
	setMeta := func(value string) {
		_, err := nomad.Nodes().Meta().Apply(&api.NodeMetaApplyRequest{Meta: map[string]*string{"free": &value}}, nil)
		s.must(err)
		s.await("Nomad's server has the metadata", func() bool {
			list, _, err := nomad.Nodes().List(&api.QueryOptions{Filter: fmt.Sprintf("Meta.free == %q", value)})
			return err == nil && len(list) == 1
		})
	}
	setMeta("much")
	s.kill()
	s.deploy("app", 1, 100,
		`metadata: {annotations: {nomad-kubelet.io/constraints: '[{attribute: "${meta.free}", value: much}]'}}`)
	s.kubectl("wait", "--for=create", "pod", "-l=app=app")
	s.kubectl("wait", "--for=condition=PodScheduled=False", "pod", "-l=app=app")
	resume := s.suspend(devcluster.Scheduler)
	s.start()
	s.awaitEvent("app", "BurstAllowed", "")
	setMeta("none")
	resume()
	s.awaitEvent("app", "BurstTimeout", "")
	s.awaitEvent("app", "BurstRefused", "no Nomad client")
	s.free("filler")
	s.awaitReady("app", 1, 0)
}

// Without the burst settings, burst pods stay, no others follow, and the placeholder is deleted.
func TestSwitchedOff(t *testing.T) {
	s := fullScene(t)
	s.deploy("app", 2, 100)
	s.awaitReady("app", 0, 2)
	s.awaitPlaceholder("")
	s.configure(func(n *config.VirtualNode) { n.Burst = nil })
	s.await("the placeholder is deleted", func() bool { return len(placeholders()) == 0 })
	s.kubectl("scale", "deployment/app", "--replicas=3")
	if within(3*after, func() bool { return s.ready("app", virtual) != 2 }) {
		t.Fatal("the number of pods on Nomad has changed")
	}
	s.free("filler")
	defer s.kubectl("uncordon", virtual)
	s.kubectl("drain", virtual)
	s.awaitReady("app", 3, 0)
}

const asNomadKubelet = "--as=system:serviceaccount:kube-system:nomad-kubelet"

// The service account can add the toleration and the label, and create placeholders. It can do nothing else.
//
//test:lane test-burst-short
func TestAdmissionPolicy(t *testing.T) {
	s := fullScene(t)
	s.pod("app", 100, "spec: {schedulerName: none}")
	s.pod("never", 100, "metadata: {labels: {nomad-kubelet.io/burst: never}}")
	add := func(pod, path, value string) error {
		_, err := kubectl("", asNomadKubelet, "-n", s.ns, "patch", "pod", pod, "--dry-run=server", "--type=json", "-p",
			`[{"op": "add", "path": "/metadata/labels/nomad-kubelet.io~1burst", "value": "allowed"},
			{"op": "add", "path": "`+path+`", "value": `+value+`}]`)
		return err
	}
	create := func(ns string) error {
		_, err := kubectl("", asNomadKubelet, "-n", ns, "run", "evil", "--image=evil", "--override-type=strategic",
			`--overrides={"spec": {"priorityClassName": "nomad-kubelet-placeholder", "automountServiceAccountToken": false,
			"containers": [{"name": "evil", "securityContext": {"runAsNonRoot": true, "allowPrivilegeEscalation": false,
			"capabilities": {"drop": ["ALL"]}, "seccompProfile": {"type": "RuntimeDefault"}}}]}}`)
		return err
	}
	const list = "/spec/tolerations/-"
	const toleration = `{"key": "nomad-kubelet.io/provider", "operator": "Equal", "value": "x", "effect": "NoSchedule"}`
	s.must(add("app", list, toleration))
	for name, err := range map[string]error{
		"image":             add("app", "/spec/containers/0/image", `"evil"`),
		"deadline":          add("app", "/spec/activeDeadlineSeconds", "1"),
		"other toleration":  add("app", list, `{"operator": "Exists"}`),
		"new label":         add("app", "/metadata/labels/x", `"y"`),
		"changed label":     add("app", "/metadata/labels/app", `"y"`),
		"annotation":        add("app", "/metadata/annotations", `{"x": "y"}`),
		"finalizer":         add("app", "/metadata/finalizers", `["example.com/x"]`),
		"bound pod":         add("filler", list, toleration),
		"pod that opts out": add("never", list, toleration),
		"new pod":           create("nomad-kubelet-burst"),
	} {
		if err == nil || !strings.Contains(err.Error(), "denied request: nomad-kubelet m") {
			t.Errorf("%s: got %v, want a denial by the policy", name, err)
		}
	}
	if err := create("kube-system"); err == nil || !strings.Contains(err.Error(), "cannot create") {
		t.Errorf("pod in kube-system: got %v, want a denial by RBAC", err)
	}
}

func TestCostRules(t *testing.T) {
	if out, err := exec.Command(binDir+"/promtool", "test", "rules", "testdata/cost.yaml").CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// laterNode is the second virtual node of TestTwoNodes.
const laterNode = "later"

// The node with the shortest wait gets the pods that it accepts. The other node gets the rest.
func TestTwoNodes(t *testing.T) {
	s := fullScene(t)
	s.Cleanup(func() { s.kubectl("delete", "node", "--ignore-not-found", laterNode) })
	s.configureAll(func(c *config.Config) {
		first := &c.VirtualNodes[0]
		later, burst := *first, *first.Burst
		later.Name, later.Burst = laterNode, &burst
		later.Taints = &[]corev1.Taint{{Key: config.TaintKey, Value: "later", Effect: corev1.TaintEffectNoSchedule}}
		burst.After = &metav1.Duration{Duration: 2 * after}
		first.NetworkPolicies, later.NetworkPolicies, burst.IgnoreNetworkPolicies = false, false, true
		c.VirtualNodes = []config.VirtualNode{*first, later}
	})
	s.apply("networking.k8s.io/v1", "NetworkPolicy", "deny", "spec: {podSelector: {matchLabels: {app: policy}}}")
	s.pod("plain", 100)
	s.pod("policy", 100)
	s.await("each pod is on its node", func() bool {
		return s.ready("plain", devcluster.VirtualNode) == 1 && s.ready("policy", laterNode) == 1
	})
	s.free("policy")
}
