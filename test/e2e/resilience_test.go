package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/speed"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// testCluster is a local cluster that a test starts for itself.
type testCluster struct {
	*devcluster.Cluster
	slot  *testbed.Slot
	opts  devcluster.Options
	kube  *kubernetes.Clientset
	nomad *api.Client
}

func newTestCluster(t *testing.T, change func(*devcluster.Options)) *testCluster {
	t.Helper()
	h, err := startTestCluster(t.Context(), testbed.Reserve(t), change)
	must(t, err)
	return h
}

func startTestCluster(ctx context.Context, s *testbed.Slot, change func(*devcluster.Options)) (*testCluster, error) {
	o := devcluster.Options{Dir: s.Dir(), PortBase: s.PortBase, BinDir: binDir(), MockRuntime: true, NoDocker: true}
	change(&o)
	c, err := s.Start(ctx, o)
	if err != nil {
		return nil, err
	}
	return &testCluster{c.Cluster, s, c.Options, c.Kube, c.Nomad}, nil
}

func (h *testCluster) start(t *testing.T, name string) {
	t.Helper()
	if err := h.Start(t.Context(), name); err != nil {
		t.Fatal(err)
	}
}

func (h *testCluster) kill(t *testing.T, name string) {
	t.Helper()
	if err := h.Kill(t.Context(), name); err != nil {
		t.Fatal(err)
	}
}

const (
	shortOutage = 8 * time.Second // unreachableAfter
	orphanGuard = 15 * time.Second
)

// TestResilience stops one component after another while pods run.
//
//test:lane e2e-clusters test-speed
func TestResilience(t *testing.T) {
	t.Parallel()
	h := newTestCluster(t, func(o *devcluster.Options) {
		o.Configure = func(c *config.Config) {
			c.VirtualNodes[0].UnreachableAfter.Duration = shortOutage
			c.OrphanGuard.Duration = orphanGuard
			c.Kubelet.ServerTLSBootstrap = true
		}
	})
	ns := namespace(t, h.kube)
	t.Run("serving certificate", h.testServingCertificate)
	t.Run("killed during creates and deletes", func(t *testing.T) { h.testKill(t, ns) })
	keep := h.runPod(t, ns, "keep", 30*time.Second)
	t.Run("Nomad outage", func(t *testing.T) { h.testNomadOutage(t, keep) })
	t.Run("API server outage", func(t *testing.T) { h.testAPIServerOutage(t, ns, keep) })
	t.Run("node deleted", h.testNodeDeleted)
	t.Run("standby becomes leader", func(t *testing.T) { h.testStandby(t, ns) })
	t.Run("API server without its data", func(t *testing.T) { h.testOrphans(t, keep) })
}

// runPod creates a pod with the mock driver, and waits until it is ready.
func (h *testCluster) runPod(t *testing.T, ns, name string, limit time.Duration) *corev1.Pod {
	t.Helper()
	p := create(t, h.kube, ns, pod(name, "", mock, restart(corev1.RestartPolicyAlways)))
	return await(t, h.kube, p, limit, "ready", ready)
}

// testKill kills nomad-kubelet at several moments. No pod may be lost, run twice or restart.
func (h *testCluster) testKill(t *testing.T, ns string) {
	const n = 40
	var pods []*corev1.Pod
	for i := range n {
		p := pod(fmt.Sprintf("p%02d", i), "", mock, restart(corev1.RestartPolicyAlways))
		pods = append(pods, create(t, h.kube, ns, p))
		if i == 10 || i == 25 {
			h.kill(t, devcluster.NomadKubelet)
			h.start(t, devcluster.NomadKubelet)
		}
	}
	h.kill(t, devcluster.NomadKubelet)
	h.start(t, devcluster.NomadKubelet)
	for _, p := range pods {
		await(t, h.kube, p, 60*time.Second, "ready", ready)
	}
	for i, p := range pods[:n/2] {
		remove(t, h.kube, p, nil)
		if i == 5 {
			h.kill(t, devcluster.NomadKubelet)
			h.start(t, devcluster.NomadKubelet)
		}
	}
	h.kill(t, devcluster.NomadKubelet)
	h.start(t, devcluster.NomadKubelet)
	for _, p := range pods[:n/2] {
		awaitGone(t, h.kube, p, 60*time.Second)
		awaitNoJob(t, h.nomad, jobID(h.Cluster, p), 60*time.Second)
	}
	for _, p := range pods[n/2:] {
		allocs, _, err := h.nomad.Jobs().Allocations(jobID(h.Cluster, p), true, nil)
		if err != nil || len(allocs) != 1 || allocs[0].ClientStatus != api.AllocClientStatusRunning ||
			allocs[0].TaskStates["c"].Restarts != 0 {
			t.Errorf("pod %s: want 1 running allocation without restarts, got %d allocations (error: %v)",
				p.Name, len(allocs), err)
			continue
		}
		got, err := h.kube.CoreV1().Pods(ns).Get(t.Context(), p.Name, metav1.GetOptions{})
		if err != nil || got.UID != p.UID || !ready(got) || status(got, "c").RestartCount != 0 {
			t.Errorf("pod %s: want the same pod, ready, without restarts (error: %v), got:\n%s", p.Name, err, describe(got))
		}
		if id := translate.AllocID(&got.Status); id != allocs[0].ID {
			t.Errorf("pod %s: got allocation %s, want %s", p.Name, id, allocs[0].ID)
		}
	}
}

// nodeCondition returns the virtual node's condition of that type, or an empty one.
func nodeCondition(t *testing.T, k kubernetes.Interface, kind corev1.NodeConditionType) corev1.NodeCondition {
	t.Helper()
	n, err := k.CoreV1().Nodes().Get(t.Context(), config.DefaultVirtualNode, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range n.Status.Conditions {
		if c.Type == kind {
			return c
		}
	}
	return corev1.NodeCondition{}
}

// testNomadOutage checks that a short outage of Nomad changes only one condition, and that a long one makes the node
// NotReady. The pods continue to run.
func (h *testCluster) testNomadOutage(t *testing.T, keep *corev1.Pod) {
	awaitCondition := func(
		kind corev1.NodeConditionType, want corev1.ConditionStatus, limit time.Duration,
	) corev1.NodeCondition {
		t.Helper()
		var c corev1.NodeCondition
		eventually(t, limit, fmt.Sprintf("node condition %s=%s", kind, want), func() error {
			if c = nodeCondition(t, h.kube, kind); c.Status != want {
				return fmt.Errorf("%s=%s %s %s", kind, c.Status, c.Reason, c.Message)
			}
			return nil
		})
		return c
	}
	h.kill(t, devcluster.Nomad)
	down := time.Now()
	awaitCondition("nomad-kubelet.io/NomadReachable", corev1.ConditionFalse, shortOutage)
	if c := nodeCondition(t, h.kube, corev1.NodeReady); c.Status != corev1.ConditionTrue {
		t.Errorf("got Ready=%s %s after the start of the outage, want True", c.Status, time.Since(down))
	}
	c := awaitCondition(corev1.NodeReady, corev1.ConditionFalse, 3*shortOutage)
	if c.Reason != "NomadUnreachable" || time.Since(down) < shortOutage {
		t.Errorf("got NotReady after %s with reason %s (%s), want NomadUnreachable after at least %s",
			time.Since(down), c.Reason, c.Message, shortOutage)
	}
	h.start(t, devcluster.Nomad)
	awaitCondition(corev1.NodeReady, corev1.ConditionTrue, 30*time.Second)
	h.checkUnchanged(t, keep)
}

// checkUnchanged checks that the pod is ready, has not restarted, and still has its first and only allocation.
func (h *testCluster) checkUnchanged(t *testing.T, p *corev1.Pod) {
	t.Helper()
	got := await(t, h.kube, p, 30*time.Second, "ready", ready)
	if a, b := translate.AllocID(&p.Status), translate.AllocID(&got.Status); a != b || status(got, "c").RestartCount != 0 {
		t.Errorf("got allocation %s with %d restarts, want %s without restarts", b, status(got, "c").RestartCount, a)
	}
	allocs, _, err := h.nomad.Jobs().Allocations(jobID(h.Cluster, p), true, nil)
	if err != nil || len(allocs) != 1 {
		t.Errorf("got %d allocations, want 1 (error: %v)", len(allocs), err)
	}
}

func (h *testCluster) testAPIServerOutage(t *testing.T, ns string, keep *corev1.Pod) {
	h.kill(t, devcluster.APIServer)
	select { // long enough that nomad-kubelet loses its Lease
	case <-time.After(devcluster.LeaseDuration + 4*time.Second):
	case <-t.Context().Done():
	}
	h.start(t, devcluster.APIServer)
	h.checkUnchanged(t, keep)
	h.runPod(t, ns, "after", 60*time.Second)
}

func (h *testCluster) testNodeDeleted(t *testing.T) {
	old, err := h.kube.CoreV1().Nodes().Get(t.Context(), config.DefaultVirtualNode, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if err := h.kube.CoreV1().Nodes().Delete(t.Context(), old.Name, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	eventually(t, 30*time.Second, "nomad-kubelet creates the node again", func() error {
		n, err := h.kube.CoreV1().Nodes().Get(t.Context(), old.Name, metav1.GetOptions{})
		switch {
		case err != nil:
			return err
		case n.UID == old.UID:
			return errors.New("the old node still exists")
		case len(n.Spec.Taints) == 0 || n.Labels["type"] != "virtual-kubelet":
			return fmt.Errorf("got taints %v, labels %v", n.Spec.Taints, n.Labels)
		}
		for _, c := range n.Status.Conditions {
			if c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue {
				return nil
			}
		}
		return errors.New("the node is not ready")
	})
}

// testStandby checks that a second process becomes leader within seconds when the first is killed.
func (h *testCluster) testStandby(t *testing.T, ns string) {
	log := filepath.Join(h.Dir(), "logs", "standby.log")
	out, err := os.Create(log)
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	cmd := exec.CommandContext(t.Context(), filepath.Join(binDir(), "nomad-kubelet"), "run", "--config", h.ConfigFile())
	cmd.Stdout, cmd.Stderr = out, out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = cmd.Process.Signal(os.Interrupt) // fails if the process has ended
		_ = cmd.Wait()
		h.start(t, devcluster.NomadKubelet)
	}()
	eventually(t, 20*time.Second, "the second process waits for leadership", func() error {
		data, err := os.ReadFile(log)
		if err == nil && !strings.Contains(string(data), "waiting for leadership") {
			err = fmt.Errorf("log: %s", data)
		}
		return err
	})
	h.kill(t, devcluster.NomadKubelet)
	killed := time.Now()
	h.runPod(t, ns, "taken-over", 30*time.Second)
	speed.AtMost(t, "from the kill of the leader to a ready pod", time.Since(killed), 20*time.Second)
}

// testOrphans starts the API server without its data. nomad-kubelet keeps the jobs of the lost pods for the time of
// orphanGuard, and then deletes them.
func (h *testCluster) testOrphans(t *testing.T, keep *corev1.Pod) {
	before := h.runningJobs(t)
	// Restart the whole control plane: a controller manager that keeps running waits for resource versions that the
	// new API server does not have.
	for _, name := range []string{
		devcluster.NomadKubelet, devcluster.Scheduler, devcluster.ControllerManager, devcluster.APIServer, devcluster.Etcd,
	} {
		h.kill(t, name)
	}
	if err := os.RemoveAll(filepath.Join(h.Dir(), "etcd")); err != nil {
		t.Fatal(err)
	}
	if _, err := h.slot.Start(t.Context(), h.opts); err != nil {
		t.Fatal(err)
	}
	up := time.Now()
	eventually(t, orphanGuard, "the metric of the guard", func() error {
		text, err := scrape(t, h.Cluster, "metrics")
		if v, _ := metricValue(t, text, "nomad_kubelet_orphan_guard_active"); v != 1 {
			return fmt.Errorf("got %g and error %v", v, err)
		}
		return nil
	})
	// New pods run during that time.
	h.runPod(t, namespace(t, h.kube), "new", 30*time.Second)
	if now := h.runningJobs(t); time.Since(up) < orphanGuard && now < before+1 {
		t.Errorf("got %d jobs of lost pods %s after the start of the new API server, want %d", now-1, time.Since(up), before)
	}
	awaitNoJob(t, h.nomad, jobID(h.Cluster, keep), 3*orphanGuard)
	if took := time.Since(up); took < orphanGuard-5*time.Second {
		t.Errorf("a job without a pod was deleted after %s, want about %s", took, orphanGuard)
	}
	eventually(t, 30*time.Second, "only the new pod's job is left", func() error {
		if n := h.runningJobs(t); n != 1 {
			return fmt.Errorf("got %d jobs, want 1", n)
		}
		return nil
	})
}

func (h *testCluster) runningJobs(t *testing.T) int {
	t.Helper()
	jobs, _, err := h.nomad.Jobs().PrefixList(translate.JobIDPrefix(h.ClusterID()))
	if err != nil {
		t.Fatal(err)
	}
	n := 0
	for _, j := range jobs {
		if j.Status == "running" {
			n++
		}
	}
	return n
}
