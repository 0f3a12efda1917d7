package e2e

import (
	"fmt"
	"os"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// database is a pod that needs its preStop hook, its signal, and three more seconds.
type database struct {
	*corev1.Pod
	diary string
}

func (h *testCluster) runDatabase(t *testing.T, ns, name string, opts ...option) database {
	t.Helper()
	const script = `trap 'echo term >>/diary/log; sleep 3; echo flushed >>/diary/log; exit' TERM
		touch /ready; sleep 1d & wait`
	dir, mount := diary(t)
	p := pod(name, script, append(opts, mount, restart(corev1.RestartPolicyAlways), func(p *corev1.Pod) {
		p.Spec.TerminationGracePeriodSeconds = new(int64(15))
		// Like on a kubelet, a hook can run twice if the agent restarts.
		p.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PreStop: execHook("echo hook >/diary/log")}
		p.Spec.Containers[0].StartupProbe = &corev1.Probe{
			ProbeHandler: execProbe("test -e /ready"), PeriodSeconds: 1, TimeoutSeconds: 30, FailureThreshold: 600,
		}
	})...)
	return database{await(t, h.kube, create(t, h.kube, ns, p), time.Minute, "ready", ready), dir}
}

// awaitOverdue waits until the grace period of a deleted pod is over by its deletionTimestamp.
func (h *testCluster) awaitOverdue(t *testing.T, p *corev1.Pod) {
	t.Helper()
	p = await(t, h.kube, p, time.Minute, "terminating", terminating)
	pause(t, time.Until(p.DeletionTimestamp.Add(time.Second)))
}

// awaitOrderlyEnd waits until the pod is gone, and checks that it has got all that it needs.
func (h *testCluster) awaitOrderlyEnd(t *testing.T, db database) {
	t.Helper()
	awaitGone(t, h.kube, db.Pod, time.Minute)
	// A new agent repeats the signal.
	if got := readDiary(t, db.diary); got != "hook term flushed" && got != "hook term term flushed" {
		t.Errorf("pod %s has written %q, want hook term flushed", db.Name, got)
	}
}

// beginGracePeriod deletes a pod that ignores its signal, and waits until it has got it. The returned function checks
// that the container is killed at the end of its grace period.
func (h *testCluster) beginGracePeriod(t *testing.T, ns string) (awaitKill func()) {
	t.Helper()
	const grace = 15
	dir, mount := diary(t)
	p := pod("stubborn", "trap 'term=1' TERM; touch /diary/ready; while :; do [ -z $term ] || "+markTime+"; sleep 0.5; done",
		mount, func(p *corev1.Pod) { p.Spec.TerminationGracePeriodSeconds = new(int64(7 * 24 * 3600)) },
		restart(corev1.RestartPolicyAlways))
	p = await(t, h.kube, create(t, h.kube, ns, p), time.Minute, "ready", ready)
	awaitFile := func(name string) {
		t.Helper()
		eventually(t, time.Minute, "the container has written "+name, func() error {
			_, err := os.Stat(dir + "/" + name)
			return err
		})
	}
	awaitFile("ready")
	remove(t, h.kube, p, new(int64(grace)))
	awaitFile("log")
	return func() {
		t.Helper()
		eventually(t, time.Minute, "the container is killed", func() error {
			if info, err := os.Stat(dir + "/log"); err != nil || time.Since(info.ModTime()) < 5*time.Second {
				return fmt.Errorf("it still writes (error: %v)", err)
			}
			return nil
		})
		at := readTimes(t, dir)
		if lived := at[len(at)-1] - at[0]; lived < grace*2/3 || lived > 2*grace {
			t.Errorf("the container has run for %.1f s after its signal, want %d s", lived, grace)
		}
	}
}

// suspendLate deletes a VM while Nomad's server is down for longer than the grace period.
func (h *testCluster) suspendLate(t *testing.T, p *corev1.Pod) {
	t.Helper()
	h.kill(t, devcluster.Nomad)
	remove(t, h.kube, p, nil)
	h.awaitOverdue(t, p)
	h.start(t, devcluster.Nomad)
	awaitGone(t, h.kube, p, 2*time.Minute)
	awaitEventWith(t, h.kube, p, "Suspended", "in claim root")
}
