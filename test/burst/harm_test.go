package burst

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// These tests check that bursting does not make a workload worse.

// wantRefused waits for the refusal of a pod, and checks that the pod does not burst.
func (s *scene) wantRefused(app, reason string) {
	s.Helper()
	s.await(fmt.Sprintf("%s is refused: %s", app, reason),
		func() bool { return s.events(app, "BurstRefused", reason)+s.events(app, "BurstAllowed", "") > 0 })
	if s.events(app, "BurstAllowed", "") > 0 {
		s.Errorf("%s has burst, want the refusal %q", app, reason)
	}
}

// restoreManifests undoes changes of the permissions and the admission policies of bursting.
func (s *scene) restoreManifests() {
	_, err := kubectl("", "apply", "-f", root+"/deploy/kubernetes/burst")
	s.must(err)
}

// TestHomeBehindService shows that such pods burst with the pod network.
//
//test:lane test-burst-short
func TestRefusalsOfServices(t *testing.T) {
	s := fullScene(t)
	bridge := func(n *config.VirtualNode) { n.Network, n.NetworkPolicies = translate.NetworkBridge, false }
	s.configure(bridge)
	s.apply("v1", "Service", "web", "spec: {selector: {app: web}, ports: [{port: 80}]}")
	s.apply("v1", "Service", "db", "spec: {selector: {app: db}, clusterIP: None}")
	s.apply("v1", "Service", "manual", "spec: {ports: [{port: 80}]}")
	s.deploy("web", 1, 100)
	s.pod("db", 100)
	s.pod("worker", 100)
	s.wantRefused("web", "Service web selects the pod, and the node has no pod network: add the pod network")
	s.wantRefused("db", "Service db")
	s.awaitReady("worker", 0, 1)
	s.kubectl("delete", "service", "db")
	s.awaitReady("db", 0, 1)
	s.configure(func(n *config.VirtualNode) { bridge(n); n.Burst.IgnoreServices = true })
	s.awaitReady("web", 0, 1)
}

//test:lane test-burst-short
func TestRefusalsOfTopologyKeys(t *testing.T) {
	const spread = `spec: {topologySpreadConstraints: [{maxSkew: 1, topologyKey: example.com/rack,
  whenUnsatisfiable: %s, labelSelector: {matchLabels: {app: spread}}}]}`
	const affinity = `spec: {affinity: {%s: {requiredDuringSchedulingIgnoredDuringExecution:
  [{topologyKey: example.com/rack, labelSelector: {matchLabels: {app: %s}}}]}}}`
	s := fullScene(t)
	s.pod("spread", 100, fmt.Sprintf(spread, "DoNotSchedule"))
	s.pod("near", 100, fmt.Sprintf(affinity, "podAffinity", "near"))
	s.pod("soft", 100, fmt.Sprintf(spread, "ScheduleAnyway"))
	s.pod("apart", 100, fmt.Sprintf(affinity, "podAntiAffinity", "apart"))
	s.wantRefused("spread", "lacks the label example.com/rack")
	s.wantRefused("near", "virtualNodes[].labels")
	s.awaitReady("", 1, 2)
	defer s.kubectl("label", "node", virtual, "example.com/rack-")
	s.kubectl("label", "node", virtual, "example.com/rack=1")
	s.awaitReady("", 1, 4)
}

// policyCRD installs a CRD with the names of Cilium's or Calico's, and without its schema, until the end of the test.
func (s *scene) policyCRD(api, kind, scope string) {
	group, version, _ := strings.Cut(api, "/")
	plural := strings.TrimSuffix(strings.ToLower(kind), "y") + "ies"
	s.apply("apiextensions.k8s.io/v1", "CustomResourceDefinition", plural+"."+group, fmt.Sprintf(
		`spec: {group: %s, scope: %s, names: {kind: %s, plural: %s}, versions: [{name: %s, served: true, storage: true,
  schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}`,
		group, scope, kind, plural, version))
	s.Cleanup(func() { s.kubectl("delete", "crd", plural+"."+group) })
	s.kubectl("wait", "--for=condition=Established", "crd/"+plural+"."+group)
}

// The CRDs are installed while nomad-kubelet runs. The node enforces NetworkPolicies, which does not help.
//
//test:lane test-burst-short
func TestRefusalsOfCiliumAndCalico(t *testing.T) {
	const cilium, calico = "cilium.io/v2", "crd.projectcalico.org/v1"
	s, other := fullScene(t), newScene(t)
	s.pod("before", 100)
	s.awaitReady("before", 0, 1)
	policies := []struct{ app, api, kind, scope, spec string }{
		{"cnp", cilium, "CiliumNetworkPolicy", "Namespaced",
			"spec: {endpointSelector: {matchLabels: {'k8s:app': cnp}}, ingress: [{}]}"},
		{"ccnp", cilium, "CiliumClusterwideNetworkPolicy", "Cluster", `specs: [{ingress: [{}],
  endpointSelector: {matchLabels: {app: ccnp, io.cilium.k8s.namespace.labels.burst: enabled}}}]`},
		{"np", calico, "NetworkPolicy", "Namespaced", `spec: {selector: "app == 'np'", types: [Ingress]}`},
		{"gnp", calico, "GlobalNetworkPolicy", "Cluster",
			`spec: {selector: "app in {'gnp'}", namespaceSelector: has(burst), serviceAccountSelector: has(unknown)}`},
	}
	for _, p := range policies {
		s.policyCRD(p.api, p.kind, p.scope)
		s.apply(p.api, p.kind, p.app, p.spec)
		s.pod(p.app, 100)
	}
	other.apply(policyAPI, "NetworkPolicy", "db", fmt.Sprintf(admitsApp, fromApp("peer")))
	s.pod("peer", 100)
	s.pod("free", 100)
	other.pod("cnp", 100)
	s.wantRefused("peer", "NetworkPolicy "+other.ns+"/db selects the pod in an ingress rule")
	for _, p := range policies {
		s.wantRefused(p.app, p.kind+" "+p.app+" (")
	}
	s.awaitReady("free", 0, 1)
	other.awaitReady("cnp", 0, 1)
}

// With the permissions of the first release, pods burst as before, unless the cluster has such a CRD.
// With the new permissions, a pod bursts when its policy is deleted.
func TestRoleOfFirstRelease(t *testing.T) {
	const api, kind = "projectcalico.org/v3", "GlobalNetworkPolicy"
	s := fullScene(t)
	// The first release had no webhook, whose role also allows lists of these policies.
	webhookRules := s.kubectl("get", "clusterrole", "nomad-kubelet-webhook", "-o=jsonpath={.rules}")
	setWebhookRules := func(rules string) {
		s.kubectl("patch", "clusterrole", "nomad-kubelet-webhook", "--type=merge", `-p={"rules": `+rules+`}`)
	}
	defer setWebhookRules(webhookRules)
	setWebhookRules(`[{"apiGroups": [""], "resources": ["namespaces"], "verbs": ["get"]},
		{"apiGroups": ["admissionregistration.k8s.io"], "resources": ["mutatingwebhookconfigurations"],
		 "verbs": ["list", "watch", "update"]}]`)
	defer s.restoreManifests()
	s.kubectl("patch", "clusterrole", "nomad-kubelet-burst", "--type=merge", `-p={"rules": [
		{"apiGroups": [""], "resources": ["pods"], "verbs": ["patch"]},
		{"apiGroups": [""], "resources": ["namespaces"], "verbs": ["list", "watch"]},
		{"apiGroups": ["apps"], "resources": ["replicasets", "statefulsets"], "verbs": ["get"]}]}`)
	s.crash()
	s.pod("before", 100)
	s.awaitReady("before", 0, 1)
	s.policyCRD(api, kind, "Cluster")
	s.apply(api, kind, "all", "spec: {selector: all()}")
	s.pod("unchecked", 100)
	s.wantRefused("unchecked", "upgrade the Helm chart")
	s.kubectl("delete", "pod", "unchecked")
	s.restoreManifests()
	s.pod("held", 100)
	s.wantRefused("held", kind+" all")
	s.kubectl("delete", "globalnetworkpolicies.projectcalico.org", "all")
	s.awaitReady("held", 0, 1)
}

// Only the regular node has the image. The pods are evicted, and their replacements wait for that node.
func TestNotReady(t *testing.T) {
	const image, timeout = "localhost:1/only-at-home:2", 10 * time.Second
	s := fullScene(t)
	s.configure(func(n *config.VirtualNode) {
		n.Burst.ReadyTimeout, n.Burst.Home = &metav1.Duration{Duration: timeout}, nil
	})
	busybox, err := devcluster.StaticBusybox()
	s.must(err)
	s.loadImage(image, "/sleep", map[string]string{"/sleep": busybox})
	s.must(cluster.RemoveImage(t.Context(), image))
	const change = `spec: {runtimeClassName: null, containers: [{name: c, args: [1h], image: "` + image + `"}]}`
	s.deploy("good", 1, 100)
	s.deploy("app", 2, 100, change)
	s.workload("StatefulSet", "set", 1, 100, change)
	s.pod("bare", 100, change)
	s.awaitEvent("app", "Failed", "Failed to pull image")
	if !within(3*timeout, func() bool { return s.events("app", "BurstNotReady", "Evicted") >= 2 }) {
		t.Fatal("the pods were not evicted")
	}
	s.awaitEvent("bare", "BurstNotReady", "Delete the pod")
	s.awaitEvent("set", "BurstRefused", "kubectl rollout restart")
	s.await("both replacements are refused", func() bool { return s.events("app", "BurstRefused", "pauses") == 2 })
	if n := s.events("app", "BurstAllowed", ""); n != 2 || s.events("good", "BurstNotReady", "") > 0 {
		t.Errorf("got %d bursts of app, want 2, and no eviction of the pod that is ready", n)
	}
	s.deploy("app", 2, 100) // a rollout ends the pause
	s.awaitReady("app", 0, 2)
	s.free("filler")
	s.awaitReady("set", 1, 0)
	s.awaitReady("good", 0, 1)
}

// The chart's admission policy allows the configured image of the placeholder, and no other.
func TestPlaceholderImage(t *testing.T) {
	const mirror = "localhost:1/mirror/pause:3.10.1"
	s := fullScene(t)
	render := exec.Command("sh", "-ec", `make -s bin/helm >&2; bin/helm template deploy/kubernetes -n kube-system \
		-s templates/manifests.yaml --set config.nomad.address=http://nomad:4646,config.virtualNodes[0].name=nomad \
		--set config.virtualNodes[0].burst.home.placeholderImage=`+mirror)
	render.Dir = root
	manifests, err := render.Output()
	s.must(err)
	defer s.restoreManifests()
	for manifest := range strings.SplitSeq(string(manifests), "\n---\n") {
		if strings.Contains(manifest, "may create only placeholders") {
			_, err := kubectl(manifest, "apply", "-f-")
			s.must(err)
		}
	}
	s.deploy("app", 2, 100)
	s.awaitEvent("app", "HomeBlocked", "may create only placeholders")
	s.configure(func(n *config.VirtualNode) { n.Burst.Home.PlaceholderImage = mirror })
	s.awaitPlaceholder("")
	if got := placeholders()[0].Spec.Containers[0].Image; got != mirror {
		t.Errorf("got the image %s, want %s", got, mirror)
	}
	s.free("filler")
	s.awaitReady("app", 2, 0)
}
