package burst

import (
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// agent-sandbox's controller runs on the real node. Its Sandboxes run on Nomad, in gVisor and in a VM.
//
//test:lane test-platforms
func TestPlatformAgentSandbox(t *testing.T) {
	need.That(t, *sandboxes, "-sandboxes, as in make test-platforms")
	const example, program = root + "/examples/agent-sandbox/", "agent-sandbox-controller"
	s := newScene(t)
	s.configure(func(n *config.VirtualNode) {
		n.SandboxAcceptsVMs = true
		n.Runtimes = map[string]translate.Runtime{"nomad-vm": {Driver: translate.DriverQemu, AllowEmulation: true}}
	})
	manifests := s.kubectl("kustomize", s.moduleDir("agent-sandbox", "sigs.k8s.io/agent-sandbox")+"/k8s")
	s.install("agent-sandbox-system", s.localImage(manifests, `ko://\S+`, "agent-sandbox/"+program, "/"+program))
	s.free("filler")
	agents := &scene{TB: t, ns: "agents", timeout: s.timeout}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(kubectl("", "-n", agents.ns, "describe", "sandboxes,sandboxclaims,pods"))
		}
		agents.kubectl("delete", "--ignore-not-found", "--timeout=3m",
			"-f", example+"namespace.yaml", "-f", example+"runtimeclass.yaml")
	})
	s.must(testbed.RunPage(t.Context(), cluster, "examples/agent-sandbox/README.md"))
	// Two Sandboxes, the claimed one, and its replacement in the pool.
	agents.awaitReady("", 0, 4)
	want := func(pod, script, want string) {
		t.Helper()
		if got := agents.kubectl("exec", pod, "--", "sh", "-c", script); got != want {
			t.Errorf("%s: %s: got %q, want %q", pod, script, got, want)
		}
	}
	const kernel = "dmesg | grep -o 'Starting gVisor'"

	want("box", kernel+"; cat /workspace/note; ls /dev/shm", "Starting gVisor\non disk\n")
	s.pod("caller", 1, webServer, "spec: {nodeSelector: {kubernetes.io/hostname: "+home+"}}")
	s.awaitReady("caller", 1, 0)
	s.await("a pod on the real node reaches the resumed Sandbox by its name", func() bool {
		out, _ := kubectl("", "-n", s.ns, "exec", "caller", "--",
			"timeout", "5", "wget", "-qO-", "http://box.agents.svc.cluster.local:8080/note")
		return out == "on disk\n"
	})

	want("vm", "stat -fc %T /run/note; cat /run/note", "tmpfs\nin memory\n")
	agents.awaitEvent("vm", "Suspended", "root-vm")
	agents.awaitEvent("vm", "Resumed", "")

	claimed := agents.kubectl("get", "sandboxclaim", "task", "-o=jsonpath={.status.sandbox.name}")
	if !strings.HasPrefix(claimed, "warm-") {
		t.Errorf("the claim has the Sandbox %q, want one of the pool", claimed)
	}
	want(claimed, kernel+`; awk -F '[ :]+' 'NR > 2 { print $2 }' /proc/net/dev`, "Starting gVisor\nlo\n")

	// A claim cannot change the network of a warm pod.
	const extensions = "extensions.agents.x-k8s.io/v1beta1"
	agents.apply(extensions, "SandboxTemplate", "open",
		`spec: {podTemplate: {spec: {containers: [{name: c, image: "busybox:1.36", command: [sleep, 1d]}]}}}`)
	agents.apply(extensions, "SandboxWarmPool", "open", "spec: {replicas: 1, sandboxTemplateRef: {name: open}}")
	agents.kubectl("wait", "sandboxwarmpool/open", "--for=jsonpath={.status.readyReplicas}=1", "--timeout=2m")
	agents.apply(extensions, "SandboxClaim", "late", `spec: {warmPoolRef: {name: open},
  additionalPodMetadata: {annotations: {nomad-kubelet.io/sandbox-network: none}}}`)
	agents.await("the change of the warm pod is refused", func() bool {
		status := agents.kubectl("get", "sandboxes,sandboxclaims", "-o=jsonpath={..conditions[*].message}")
		return strings.Contains(status, "sandbox-network] cannot change")
	})

	// The user of a Sandbox sees why it gets no pod.
	agents.apply("agents.x-k8s.io/v1beta1", "Sandbox", "curious",
		`spec: {podTemplate: {spec: {hostPID: true, containers: [{name: a, image: a}]}}}`)
	agents.await("the status of a Sandbox with hostPID has the refusal", func() bool {
		status := agents.kubectl("get", "sandbox", "curious", "-o=jsonpath={.status.conditions[*].message}")
		return strings.Contains(status, "is not allowed in a sandbox")
	})
}
