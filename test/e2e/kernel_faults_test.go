package e2e

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A sandbox and a VM pod outlive the agent and Nomad. They start again after a restart of Docker and after a power cut.
//
//test:lane test-vm-pods
func TestKernelsOfFaultyClient(t *testing.T) {
	h := newTestCluster(t, func(o *devcluster.Options) {
		o.Clients, o.ClientDisks, o.NoDocker, o.Sandbox, o.VMPods = 1, true, false, true, *vmPods
	})
	storage{fleet{h}}.replaceShared(t)
	m, ns := h.Machines()[0], namespace(t, kube)
	createClaim(t, ns, newClaim("data", "1Mi"))
	pods := []*corev1.Pod{create(t, kube, ns, journalPod("own")), create(t, kube, ns, journalPod("sandbox", sandboxed))}
	expect := func(starts int) {
		t.Helper()
		for i, p := range pods {
			pods[i] = awaitJournal(t, p, starts)
		}
	}
	expect(1)
	fleet{h}.awaitRunningInNomad(t, ns)
	must(t, h.Stop(t.Context(), m.Nomad()))
	h.start(t, m.Nomad())
	releasedCluster{testCluster: h, sh: func(script string, args ...string) { onClientMachine(t, script, args...) }}.restartAgent()
	expect(1)
	must(t, h.Stop(t.Context(), m.Docker()))
	h.start(t, m.Docker())
	expect(2)
	fleet{h}.awaitRunningInNomad(t, ns)
	cutPower(t, m)
	await(t, kube, pods[0], time.Minute, "missed", func(p *corev1.Pod) bool { return !ready(p) })
	must(t, m.Start(t.Context()))
	expect(3)
	for _, p := range pods {
		remove(t, kube, p, nil)
		awaitNoKernel(t, p)
	}
}

// The sandbox of an earlier release goes on as it is. Up to the fourth, it has a kernel for each container.
//
//test:lane e2e-upgrade
func TestUpgradeOfSandbox(t *testing.T) {
	if releaseIs(t, "4a4fb34") {
		t.Skip("this release has no sandboxes")
	}
	u := newReleasedCluster(t, func(o *devcluster.Options) { o.Sandbox = true })
	storage{fleet{u.testCluster}}.replaceShared(t)
	kubectl(t, "patch", "runtimeclass", translate.SandboxClass, "--type=merge", // the release's Nodes lack the label
		`-p={"scheduling": {"nodeSelector": {"runtime.nomad-kubelet.io/nomad-sandbox": null}}}`)
	ns := namespace(t, kube)
	const script = "echo page >/tmp/index.html; httpd -p 127.0.0.1:8080 -h /tmp; until [ -e /tmp/end ]; do sleep 1; done"
	old := await(t, kube, create(t, kube, ns, pod("old", script, sandboxed, restart(corev1.RestartPolicyAlways))), sandboxStart, "ready", ready)

	must(t, u.Stop(t.Context(), devcluster.NomadKubelet))
	u.install("*")
	u.restartAgent()
	u.start(t, devcluster.NomadKubelet)
	pair := pod("new", "until wget -qO- 127.0.0.1:8080; do sleep 1; done", sandboxed)
	pair.Spec.InitContainers = []corev1.Container{sidecarContainer("web", script)}
	await(t, kube, create(t, kube, ns, pair), sandboxStart, "succeeded", phase(corev1.PodSucceeded))

	for restarts := range int32(2) {
		p := await(t, kube, old, sandboxStart, "ready", func(p *corev1.Pod) bool { return ready(p) && restarted(restarts)(p) })
		if translate.AllocID(&p.Status) != translate.AllocID(&old.Status) || status(p, "c").RestartCount != restarts {
			t.Fatalf("the upgrade has disturbed the pod: %s", describe(p))
		}
		awaitPage(t, p, 8080, "/")
		kubectl(t, "-n", ns, "exec", "old", "--", "sh", "-c", inGVisor)
		if restarts == 0 {
			execIn(t, p, "c", nil, "touch", "/tmp/end") // the container can end first
		}
	}
	debug(t, kube, old, "debug", "", "true", nil)
	want := "Completed"
	if releaseIs(t, "070bbc32", "dff97a3a", "225e771f") {
		want = "UnsupportedByNomad"
	}
	await(t, kube, old, time.Minute, "ending the ephemeral container as "+want, func(p *corev1.Pod) bool {
		end := ephemeralState(p, "debug").Terminated
		return end != nil && end.Reason == want
	})
	remove(t, kube, old, nil)
	awaitGone(t, kube, old, time.Minute)
}
