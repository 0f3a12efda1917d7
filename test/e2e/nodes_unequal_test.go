package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/gvisor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/shipped"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// swapQemuForGVisor leaves a client with gVisor and without qemu.
func (f clientNodes) swapQemuForGVisor(t *testing.T, m *devcluster.Machine) {
	runtime, runsc := filepath.Join(binDir(), shipped.Runtime), filepath.Join(binDir(), "runsc")
	need.Programs(t, runsc)
	settings, err := json.Marshal(map[string]any{"runtimes": map[string]any{
		runtimespec.Runtime: map[string]any{"path": runtime}, runtimespec.SandboxRuntime: gvisor.DockerRuntime(runtime, runsc),
	}})
	must(t, errors.Join(err, os.WriteFile(filepath.Join(m.DataDir(), "docker.json"), settings, 0o644),
		os.WriteFile(filepath.Join(f.NomadConfigDir(m.Nomad()), "5-no-qemu.hcl"),
			[]byte(`client { options { "driver.denylist" = "qemu" } }`), 0o644)))
	must(t, syscall.Kill(f.PID(m.Docker()), syscall.SIGHUP))
	testbed.Expect(t, time.Minute, func(command string) (string, error) { return docker(t, m, command) },
		"info", runtimespec.SandboxRuntime)
	must(t, f.Stop(t.Context(), m.Nomad()))
	f.start(t, m.Nomad())
}

// testUnequalClients must be the last step, because it changes client-3. Each pod prefers a Node that cannot run it.
func (f clientNodes) testUnequalClients(t *testing.T, ns string) {
	f.kubectl(t, "apply", "-f", "../../deploy/kubernetes/burst/burst.yaml")
	f.restartWith(t, func(c *config.Config) {
		waitingForBurst(c)
		c.VirtualNodes[0].Burst.After.Duration = time.Second
	})
	nodes := f.nodes(t, 3)
	first, third := nearNode(nodes["client-1"]), nodes["client-3"]
	wantOn := func(p *corev1.Pod, client string) {
		t.Helper()
		if p = await(t, f.kube, p, 2*time.Minute, "ready", ready); clientOf(p) != client {
			t.Errorf("pod %s is on %s, want %s", p.Name, clientOf(p), client)
		}
	}
	boxed := create(t, f.kube, ns, pod("boxed", obedient, sandboxed, first))
	awaitEventWith(t, f.kube, boxed, "UnschedulableOnNomad", "has gVisor")
	f.swapQemuForGVisor(t, f.Machines()[2])
	wantOn(boxed, "client-3")
	f.awaitNode(t, third.Name, "lacks qemu", func(n *corev1.Node) bool {
		return n.Labels[nodelabels.RuntimePrefix+"nomad-vm"] == "false"
	})
	disk := fromDisk("http://" + f.serveImages(t, func(*http.Request) {}) + "/disk")
	blank := func(p *corev1.Pod) { // it is ready when qemu runs
		disk(p)
		p.Annotations, p.Spec.TerminationGracePeriodSeconds = nil, new(int64(1))
	}
	pinned := create(t, f.kube, ns, vmPod("pinned", blank, onNode(third)))
	remove(t, f.kube, f.run(t, ns, vmPod("vm", blank, nearNode(third))), nil)

	// This class selects nothing.
	createRuntimeClass(t, f.kube, "gvisor")
	own := func(p *corev1.Pod) { p.Spec.RuntimeClassName = new("gvisor") }
	f.expectDoctor(t, `warn +node selector of RuntimeClass gvisor`)
	stray := create(t, f.kube, ns, pod("stray", obedient, own, first, withoutToleration))
	burst := create(t, f.kube, ns, pod("burst", obedient, own, first, withoutToleration, func(p *corev1.Pod) {
		p.Spec.NodeSelector[nodelabels.RuntimePrefix+"gvisor"] = "true"
	}))

	// kube-scheduler would select the first Node for these claims again and again.
	claimant := func(name string, opts ...option) *corev1.Pod {
		_, err := f.kube.CoreV1().PersistentVolumeClaims(ns).Create(t.Context(), newClaim(name, "1Mi"), metav1.CreateOptions{})
		must(t, err)
		return create(t, f.kube, ns, pod(name, obedient, append([]option{mountClaim(name), first}, opts...)...))
	}
	apart := func(p *corev1.Pod) {
		p.Labels = map[string]string{"app": "apart"}
		p.Spec.Affinity.PodAntiAffinity = &corev1.PodAntiAffinity{
			RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{{
				TopologyKey: corev1.LabelHostname, LabelSelector: &metav1.LabelSelector{MatchLabels: p.Labels},
			}},
		}
	}
	withClaim := claimant("with-claim", own)
	wantOn(claimant("constrained", onClient("client-2"), apart), "client-2")
	claimant("repelled", onClient("client-2"), apart)
	claim, err := f.kube.CoreV1().PersistentVolumeClaims(ns).Get(t.Context(), "repelled", metav1.GetOptions{})
	must(t, err)
	awaitEventWith(t, f.kube, &corev1.Pod{ObjectMeta: claim.ObjectMeta}, "ProvisioningFailed", "no other Node suits")
	wantOn(withClaim, "client-3")
	wantOn(burst, "client-3")
	awaitEventWith(t, f.kube, stray, "BurstRefused", "which lacks gVisor")
	awaitEventWith(t, f.kube, pinned, "UnschedulableOnNomad", "has qemu")

	f.kubectl(t, "label", "namespace", ns, "nomad-kubelet.io/run=always")
	labelled := pod("labelled", obedient, own, first, withoutToleration)
	eventually(t, time.Minute, "the API server calls the webhook", func() error {
		got, err := f.kube.CoreV1().Pods(ns).Create(t.Context(), labelled, metav1.CreateOptions{DryRun: []string{"All"}})
		if err == nil && got.Spec.NodeSelector[nodelabels.VirtualNode] == "" {
			return fmt.Errorf("got %v", got.Spec.NodeSelector)
		}
		return err
	})
	wantOn(create(t, f.kube, ns, labelled), "client-3")
}
