package doctor

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"
	authzv1 "k8s.io/api/authorization/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	ktesting "k8s.io/client-go/testing"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func testConfig(change func(*config.VirtualNode)) *config.Config {
	c := &config.Config{}
	c.Complete()
	if change != nil {
		change(&c.VirtualNodes[0])
	}
	return c
}

// find returns the check with the given name.
func find(t *testing.T, r *report.Report, what string) report.Check {
	t.Helper()
	for _, c := range r.Checks {
		if c.What == what {
			return c
		}
	}
	t.Errorf("no check %q", what)
	return report.Check{}
}

func expect(t *testing.T, r *report.Report, what string, res report.Result, in string) {
	t.Helper()
	c := find(t, r, what)
	text := c.Found + c.Breaks + c.Remedy
	if c.Result != res || !strings.Contains(text, in) {
		t.Errorf("%s: %+v, want %s with %q", what, c, res, in)
	}
	if res != report.OK && c.Remedy == "" {
		t.Errorf("%s: no remedy", what)
	}
}

// fakeNomad is a Nomad API with one response for each path: a value, or a httpError.
func fakeNomad(t *testing.T, responses map[string]any) *api.Client {
	t.Helper()
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		v, ok := responses[r.URL.Path]
		if !ok {
			v = []any{}
		}
		if answer, ok := v.(func(*http.Request) any); ok {
			v = answer(r)
		}
		if e, ok := v.(httpError); ok {
			http.Error(w, e.text, e.code)
			return
		}
		_ = json.NewEncoder(w).Encode(v)
	}))
	t.Cleanup(srv.Close)
	c, err := api.NewClient(&api.Config{Address: srv.URL})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

type httpError struct {
	code int
	text string
}

type object = map[string]any

func healthyNomad() map[string]any {
	return map[string]any{
		"/v1/status/leader":     "10.0.0.1:4647",
		"/v1/regions":           []string{"global"},
		"/v1/acl/token/self":    httpError{400, "ACL support disabled"},
		"/v1/namespace/default": object{"Name": "default"},
		"/v1/node/pool/default": object{"Name": "default"},
		"/v1/operator/scheduler/configuration": object{
			"SchedulerConfig": object{"MemoryOversubscriptionEnabled": true},
		},
		"/v1/job/nomad-kubelet-doctor/plan": object{},
		"/v1/nodes": []any{
			object{"ID": "1", "Name": "c1", "NodePool": "default", "Datacenter": "dc1"},
		},
		"/v1/node/1":     testClient(),
		"/v1/agent/self": object{"config": goodAgent()},
	}
}

func testClient() map[string]any {
	return map[string]any{
		"ID": "1", "Name": "c1", "NodePool": "default", "HTTPAddr": "127.0.0.1:1",
		"Status": "ready", "SchedulingEligibility": "eligible",
		"Drivers": map[string]any{
			"docker": object{"Detected": true, "Healthy": true},
			"qemu":   object{"Detected": true, "Healthy": true},
		},
		"Attributes": map[string]any{
			"nomad.version": "2.1.1", "driver.docker.runtimes": "io.containerd.runc.v2,nomad-kubelet,runc",
			"driver.docker.volumes.enabled": "true", "plugins.cni.version.bridge": "1", "plugins.cni.version.firewall": "1",
			"plugins.cni.version.host-local": "1", "plugins.cni.version.loopback": "1", "plugins.cni.version.portmap": "1",
		},
		"NodeResources": map[string]any{"Cpu": map[string]any{"CpuShares": 4000, "TotalCpuCores": 4}},
	}
}

func goodAgent() map[string]any {
	return map[string]any{
		"Version": map[string]any{"Version": "2.1.1"},
		"Limits":  map[string]any{"HTTPMaxConnsPerClient": 0},
		"Server":  map[string]any{"Enabled": true, "EventBufferSize": 20000, "JobGCThreshold": "24h"},
	}
}

func run(t *testing.T, responses map[string]any, cfg *config.Config) *report.Report {
	t.Helper()
	d := &Doctor{Config: cfg, KubeErr: errors.New("no kubeconfig"), Nomad: fakeNomad(t, responses)}
	return d.Run(t.Context())
}

func TestNomadFaults(t *testing.T) {
	for name, tc := range map[string]struct {
		path     string
		response any
		what     string
		result   report.Result
		in       string
	}{
		"no leader": {"/v1/status/leader", httpError{500, "No cluster leader"},
			"leader", report.Fail, "raft list-peers"},
		"bad token": {"/v1/acl/token/self", httpError{403, "ACL token not found"},
			"token", report.Fail, "nomad-setup"},
		"malformed token": {"/v1/acl/token/self", httpError{500, "failed to parse signed token: x"},
			"token", report.Fail, "NOMAD_TOKEN"},
		"ACLs off": {"", nil, "token", report.Warn, "ACLs are off"},
		"denied jobs": {"/v1/jobs", httpError{403, "Permission denied"},
			"list jobs (list-jobs)", report.Fail, "policy.hcl"},
		"denied plan": {"/v1/job/nomad-kubelet-doctor/plan", httpError{403, "Permission denied"},
			"plan a job (submit-job)", report.Fail, "no pod starts"},
		"no namespace": {"/v1/namespace/default", httpError{404, "Namespace not found"},
			"namespace", report.Fail, "nomad namespace apply default"},
		"no pool": {"/v1/nodes", []any{}, "clients", report.Fail, `node_pool = "default"`},
		"no oversubscription": {"/v1/operator/scheduler/configuration", object{"SchedulerConfig": object{}},
			"memory oversubscription", report.Warn, "-memory-oversubscription=true"},
		"the limit of the agents": {"/v1/operator/scheduler/configuration", object{"SchedulerConfig": object{}},
			"memory oversubscription", report.Warn, "agent and the netbridge agent are killed"},
		"default memory": {"/v1/operator/scheduler/configuration", object{"SchedulerConfig": object{}},
			"memory oversubscription", report.Warn, "hard limit of 128 MiB"},
		"old agent": {"/v1/agent/self", object{"config": object{"Version": object{"Version": "1.5.6"}}},
			"Nomad version", report.Fail, "second copy"},
		"agent denied": {"/v1/agent/self", httpError{403, "Permission denied"},
			"server settings", report.Unknown, "server.hcl"},
		"unreachable client": {"", nil, "agent settings", report.Unknown, "nomad_retry"},
	} {
		t.Run(name, func(t *testing.T) {
			responses := healthyNomad()
			if tc.path != "" {
				responses[tc.path] = tc.response
			}
			expect(t, run(t, responses, testConfig(nil)), tc.what, tc.result, tc.in)
		})
	}
	t.Run("oversubscription off in the configuration", func(t *testing.T) {
		cfg := testConfig(func(n *config.VirtualNode) { n.MemoryOversubscription, n.DefaultMemoryMB = new(false), 64 })
		expect(t, run(t, healthyNomad(), cfg), "memory oversubscription", report.Warn, "hard limit of 64 MiB")
	})
	t.Run("unknown pool", func(t *testing.T) {
		responses := healthyNomad()
		responses["/v1/nodes"], responses["/v1/node/pool/default"] = []any{}, httpError{404, "node pool not found"}
		expect(t, run(t, responses, testConfig(nil)), "node pool", report.Fail, "correct nodePool")
	})
	t.Run("unreachable", func(t *testing.T) {
		c, _ := api.NewClient(&api.Config{Address: "http://127.0.0.1:1"})
		r := (&Doctor{Config: testConfig(nil), Nomad: c}).Run(t.Context())
		expect(t, r, "reachable", report.Fail, "NOMAD_ADDR")
		if r.Err() == nil {
			t.Error("no error")
		}
	})
}

func TestClientFaults(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(client map[string]any, attrs map[string]any)
		what   string
		result report.Result
		in     string
	}{
		"healthy": {func(_, _ map[string]any) {}, "CNI plugins", report.OK, "portmap"},
		"no volumes": {func(_, attrs map[string]any) { delete(attrs, "driver.docker.volumes.enabled") },
			"driver docker", report.Warn, "volumes { enabled = true }"},
		"old Docker": {func(_, attrs map[string]any) { attrs["driver.docker.version"] = "20.10.24" },
			"Docker version", report.Warn, "Docker to 23"},
		"no CNI": {func(_, attrs map[string]any) { delete(attrs, "plugins.cni.version.portmap") },
			"CNI plugins", report.Fail, "github.com/containernetworking/plugins"},
		"MHz": {func(client, _ map[string]any) {
			client["NodeResources"] = object{"Cpu": object{"CpuShares": 9000, "TotalCpuCores": 4}}
		}, "CPU scale", report.OK, "4 cores of 2250 MHz"},
		"no runtime": {func(_, attrs map[string]any) { attrs["driver.docker.runtimes"] = "runc,nvidia" },
			"runtime nomad-kubelet", report.Fail, "client-setup"},
		"vulnerabilities": {func(_, attrs map[string]any) { attrs["nomad.version"] = "2.0.1" },
			"Nomad security fixes", report.Warn, "CVE-2026-107347"},
		"no agent": {func(_, _ map[string]any) {}, checkAgent, report.Fail, "nomad-setup"},
		"old agent": {func(client, _ map[string]any) { client["Meta"] = object{translate.AgentMeta: "1"} },
			checkAgent, report.Fail, "client-setup"},
		"previous agent": {func(client, _ map[string]any) { client["Meta"] = object{translate.AgentMeta: "2"} },
			checkAgent, report.OK, "version 2"},
		"no qemu": {func(client, _ map[string]any) { delete(client["Drivers"].(map[string]any), "qemu") },
			"driver qemu", report.Warn, "qemu-system-x86"},
		"ineligible": {func(client, _ map[string]any) { client["SchedulingEligibility"] = "ineligible" },
			"clients", report.Fail, "eligibility -enable"},
	} {
		t.Run(name, func(t *testing.T) {
			responses, client := healthyNomad(), testClient()
			tc.change(client, client["Attributes"].(map[string]any))
			responses["/v1/node/1"] = client
			expect(t, run(t, responses, testConfig(nil)), tc.what, tc.result, tc.in)
		})
	}
}

func TestPodNetwork(t *testing.T) {
	config := testConfig(nil)
	config.VirtualNodes[0].Network = translate.NetworkNetbridge
	for meta, want := range map[string]report.Result{translate.NetbridgeReady: report.OK, "": report.Fail} {
		responses, client := healthyNomad(), testClient()
		client["Meta"] = object{translate.NetbridgeMeta: meta}
		delete(client["Attributes"].(map[string]any), "plugins.cni.version.portmap")
		responses["/v1/node/1"] = client
		r := run(t, responses, config)
		expect(t, r, "pod network", want, "ready")
		expect(t, r, "CNI plugins", report.OK, "bridge, loopback")
	}
}

func TestAgentSettings(t *testing.T) {
	parse := func(text string) *agentSelf {
		var a agentSelf
		if err := json.Unmarshal([]byte(text), &a); err != nil {
			t.Fatal(err)
		}
		return &a
	}
	bad := parse(`{"config":{
		"Limits":{"HTTPMaxConnsPerClient":100},
		"Client":{"MaxKillTimeout":"30s","GCMaxAllocs":50,"TemplateConfig":{"NomadRetry":{"Attempts":12}}},
		"Server":{"EventBufferSize":100,"JobGCThreshold":"4h"}}}`)
	good := parse(`{"config":{
		"Limits":{"HTTPMaxConnsPerClient":0},
		"Client":{"MaxKillTimeout":"1h","GCMaxAllocs":1000,"TemplateConfig":{"NomadRetry":{"Attempts":0},
			"FunctionDenylist":["plugin","writeToFile","executeTemplate"]}},
		"Server":{"EventBufferSize":20000,"JobGCThreshold":"24h"}}}`)
	for _, s := range append(clientSettings, serverSettings...) {
		for a, want := range map[*agentSelf]report.Result{bad: s.result, good: report.OK, parse(`{}`): s.result} {
			r := &report.Report{}
			s.check(r, "x", a)
			if got := r.Checks[0].Result; got != want {
				t.Errorf("%s: %s, want %s", s.what, got, want)
			}
		}
	}
	r := &report.Report{}
	agent := parse(`{"config":{"Plugins":[{"Name":"docker","Config":{"allow_caps":["chown"]}}]}}`)
	capabilities(r, "x", agent, []string{"CAP_NET_ADMIN"})
	if c := r.Checks[0]; c.Result != report.Warn || !strings.Contains(c.Found, "net_admin") {
		t.Errorf("capabilities: %+v", c)
	}
}

func TestKubernetesFaults(t *testing.T) {
	kube := fake.NewClientset()
	kube.PrependReactor("create", "selfsubjectaccessreviews", func(a ktesting.Action) (bool, runtime.Object, error) {
		r := a.(ktesting.CreateAction).GetObject().(*authzv1.SelfSubjectAccessReview).DeepCopy()
		at := r.Spec.ResourceAttributes
		r.Status.Allowed = at.Resource != "users" && !(at.Resource == "events" && at.Verb == "patch")
		return true, r, nil
	})
	r := &report.Report{}
	(&Doctor{Config: testConfig(nil), Kube: kube}).kubernetes(t.Context(), r)
	expect(t, r, "may impersonate users system:node:nomad", report.Fail, "Helm chart")
	expect(t, r, "may create, patch events", report.Warn, "denied: patch")
	expect(t, r, "RuntimeClass nomad-vm", report.Warn, "Helm chart")
	for server, want := range map[string]report.Result{
		"v1.31.0": report.OK, "v1.38.0": report.OK, "v1.30.9": report.Warn, "v1.39.0": report.Warn, "?": report.Unknown,
	} {
		if c := skew("v1.35.4+x", server); c.Result != want {
			t.Errorf("API server %s: %s", server, c.Result)
		}
	}
}

// doctor checks exactly the permissions in rbac.yaml.
func TestPermissionsAreThoseOfTheManifest(t *testing.T) {
	configured := append((&Doctor{Config: testConfig(nil)}).configuredPermissions(), deleteNode("nomad"))
	comparePermissions(t, "rbac.yaml", append(configured, permissions...))
	comparePermissions(t, "burst/burst.yaml", burstPermissions)
}

func comparePermissions(t *testing.T, manifest string, permissions []permission) {
	data, err := os.ReadFile("../../deploy/kubernetes/" + manifest)
	if err != nil {
		t.Fatal(err)
	}
	installed := map[string]bool{}
	for _, doc := range bytes.Split(data, []byte("\n---\n")) {
		var role struct {
			metav1.ObjectMeta `json:"metadata"`
			Rules             []rbacv1.PolicyRule `json:"rules"`
		}
		if err := yaml.Unmarshal(doc, &role); err != nil {
			t.Fatal(err)
		}
		for _, rule := range role.Rules {
			for _, res := range rule.Resources {
				for _, verb := range rule.Verbs {
					key := fmt.Sprintf("%s %s %s %s %v", role.Namespace, rule.APIGroups[0], res, verb, rule.ResourceNames)
					installed[key] = true
				}
			}
		}
	}
	for _, p := range permissions {
		for _, verb := range p.verbs {
			res, names := p.resource, []string(nil)
			if p.sub != "" {
				res += "/" + p.sub
			}
			if p.name != "" {
				names = []string{p.name}
			}
			key := fmt.Sprintf("%s %s %s %s %v", p.namespace, p.group, res, verb, names)
			if !installed[key] {
				t.Errorf("checked but not installed: %s", key)
			}
			delete(installed, key)
		}
	}
	for key := range installed {
		t.Errorf("installed but not checked: %s", key)
	}
}

// TestLive runs the checks with a real Nomad agent that has default settings. The
// report must name the required settings.
func TestLive(t *testing.T) {
	agent := nomadtest.Start(t, "")
	d := &Doctor{Config: testConfig(nil), KubeErr: errors.New("none"), Nomad: agent.Client}
	r := d.Run(t.Context())
	expect(t, r, "template nomad_retry attempts", report.Fail, "attempts = 0")
	expect(t, r, "gc_max_allocs", report.Warn, "1000")
	expect(t, r, "event_buffer_size", report.Warn, "20000")
	expect(t, r, "namespace", report.OK, "default")
	expect(t, r, "token", report.Warn, "ACLs are off")
	expect(t, r, "plan a job (submit-job)", report.OK, "")
	var text, js bytes.Buffer
	if err := errors.Join(r.WriteText(&text), r.WriteJSON(&js)); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(text.String(), "nomad_retry") || !json.Valid(js.Bytes()) {
		t.Errorf("report:\n%s", text.String())
	}
}

func TestOldKernel(t *testing.T) {
	responses, client := healthyNomad(), testClient()
	client["Attributes"].(object)["kernel.version"] = "5.4.0-216-generic"
	responses["/v1/node/1"] = client
	expect(t, run(t, responses, testConfig(nil)), "kernel", report.Warn, "Linux 5.6")
}
