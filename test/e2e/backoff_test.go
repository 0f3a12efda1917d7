//test:lane test-docker
package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/speed"
)

// markTime is a shell command that writes the machine's uptime in seconds to the diary.
const markTime = "cut -d' ' -f1 /proc/uptime >> /diary/log"

// readTimes returns the times that [markTime] has written.
func readTimes(t *testing.T, dir string) (out []float64) {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range strings.Fields(string(data)) {
		at, err := strconv.ParseFloat(line, 64)
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, at)
	}
	return out
}

// testRestartsWithoutNomadKubelet stops nomad-kubelet until a container has restarted three times. Meanwhile the agent
// and the runtime restart containers and run probes as before, and enforce deadlines. Afterwards nomad-kubelet reports
// the results. With E2E_RESTARTS=6, the outage lasts more than five minutes.
func (h *testCluster) testRestartsWithoutNomadKubelet(t *testing.T) {
	ns := namespace(t, h.kube)
	crashes, mount := diary(t)
	always := restart(corev1.RestartPolicyAlways)
	crash := create(t, h.kube, ns, pod("crash", markTime+"; sleep 3; exit 1", always, mount))
	sick, mount := diary(t)
	live := create(t, h.kube, ns, pod("live", markTime+"; sleep 600", always, mount, func(p *corev1.Pod) {
		p.Spec.TerminationGracePeriodSeconds = new(int64(1))
		// The first run becomes unhealthy when the test creates the file, after it has stopped nomad-kubelet.
		p.Spec.Containers[0].LivenessProbe = &corev1.Probe{
			ProbeHandler:  execProbe("[ ! -e /diary/sick ] || [ $(wc -l < /diary/log) -gt 1 ]"),
			PeriodSeconds: 1, TimeoutSeconds: 30, FailureThreshold: 2,
		}
		p.Spec.Containers[0].ReadinessProbe = everySecond(execProbe("true"))
	}))
	await(t, h.kube, live, 60*time.Second, "ready", ready)
	db := h.runDatabase(t, ns, "db")
	limited := map[*corev1.Pod]string{}
	for _, policy := range []corev1.RestartPolicy{corev1.RestartPolicyAlways, corev1.RestartPolicyNever} {
		dir, mount := diary(t)
		p := pod(strings.ToLower(string(policy)), `trap "`+markTime+`; exit 0" TERM; `+markTime+"; sleep 600 & wait",
			restart(policy), mount, unhurried, func(p *corev1.Pod) { p.Spec.ActiveDeadlineSeconds = new(int64(20)) })
		limited[await(t, h.kube, create(t, h.kube, ns, p), 60*time.Second, "ready", ready)] = dir
	}
	awaitKill := h.beginGracePeriod(t, ns)
	h.kill(t, devcluster.NomadKubelet)
	remove(t, h.kube, db.Pod, nil)
	if err := h.KillAgent(); err != nil { // the next agent must find the deadlines
		t.Fatal(err)
	}
	restarts := int(envNumber(t, "E2E_RESTARTS", 3))
	if err := os.WriteFile(filepath.Join(sick, "sick"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	eventually(t, time.Duration(restarts)*time.Minute, "the containers have restarted or stopped", func() error {
		if n := len(readTimes(t, crashes)); n <= restarts {
			return fmt.Errorf("got %d starts, want %d", n, restarts+1)
		}
		for p, dir := range limited {
			if at := readTimes(t, dir); len(at) != 2 || at[1]-at[0] > 30 {
				return fmt.Errorf("pod %s: got the times %v, want a start, and a stop at its deadline", p.Name, at)
			}
		}
		return nil
	})
	awaitKill()
	h.awaitOverdue(t, db.Pod)
	h.start(t, devcluster.NomadKubelet)
	h.awaitOrderlyEnd(t, db)
	for p := range limited {
		await(t, h.kube, p, 60*time.Second, "failed by its deadline", func(p *corev1.Pod) bool {
			return p.Status.Phase == corev1.PodFailed && p.Status.Reason == "DeadlineExceeded"
		})
	}
	starts := readTimes(t, crashes)
	for i, want := range []float64{3, 13, 23, 43, 83, 163}[:restarts] {
		// The steps of the back-off are at least 10 s apart. TestBackoffTiming measures the precision.
		if late := starts[i+1] - starts[i] - want; late < 0 || late >= 10 {
			t.Errorf("restart %d came after %.2f s, want %.0f to %.0f s", i+1, late+want, want, want+10)
		}
	}
	if n := len(readTimes(t, sick)); n != 2 {
		t.Errorf("the container with the failed liveness probe started %d times, want 2", n)
	}
	await(t, h.kube, live, 30*time.Second, "restarted and ready", func(p *corev1.Pod) bool {
		return ready(p) && status(p, "c").RestartCount == 1
	})
	await(t, h.kube, crash, 60*time.Second, "restarted", restarted(int32(restarts)))
}

// awaitKVMTest waits for the end of the client's test of KVM, whose guest can keep a core busy.
func awaitKVMTest(t *testing.T) {
	t.Helper()
	kubectl(t, "wait", "node/"+devcluster.VirtualNode, "--timeout=2m",
		`--for=jsonpath={.metadata.labels.nomad-kubelet\.io/kvm}`)
}

// An init container starts soon after the previous one has ended, and the main container after the last one.
//
//test:lane e2e-alone test-speed
func TestContainerStartDelay(t *testing.T) {
	// Not parallel: the pods of other tests would delay Nomad.
	awaitKVMTest(t)
	ns := namespace(t, kube)
	dir, mount := diary(t)
	script := markTime + "; sleep 1; " + markTime
	p := create(t, kube, ns, pod("order", script, func(p *corev1.Pod) {
		for i := range 6 {
			p.Spec.InitContainers = append(p.Spec.InitContainers, container(fmt.Sprintf("init%d", i), script))
		}
	}, mount))
	await(t, kube, p, 60*time.Second, "succeeded", phase(corev1.PodSucceeded))
	at := readTimes(t, dir)
	if len(at) != 14 || !slices.IsSorted(at) {
		t.Fatalf("got start and end times %v, want 14 in order", at)
	}
	var gaps []time.Duration
	for i := 1; i+1 < len(at); i += 2 {
		gaps = append(gaps, time.Duration((at[i+1]-at[i])*float64(time.Second)).Round(10*time.Millisecond))
	}
	last := gaps[len(gaps)-1]
	gaps = gaps[:len(gaps)-1]
	slices.Sort(gaps)
	speed.AtMost(t, "the median delay between init containers", gaps[len(gaps)/2], 500*time.Millisecond)
	speed.AtMost(t, "the delay before the main container", last, 2*time.Second)
}

// A container that exits immediately restarts after the kubelet's back-off: 0 s, 10 s, 20 s. The back-off is measured
// from one start to the next, with the uptime of the machine on which the containers and the test run.
//
//test:lane e2e-quiet test-speed
func TestBackoffTiming(t *testing.T) {
	// Not parallel: the pods of other tests would delay Nomad.
	awaitKVMTest(t)
	ns := namespace(t, kube)
	script := markTime + "; exit 1"
	for name, more := range map[string]option{
		"alone": func(*corev1.Pod) {},
		"among": func(p *corev1.Pod) { p.Spec.Containers = append(p.Spec.Containers, container("other", "sleep 600")) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir, mount := diary(t)
			p := create(t, kube, ns, pod(name, script, restart(corev1.RestartPolicyAlways), more, mount))
			await(t, kube, p, 90*time.Second, "restarted three times", restarted(3))
			var starts []float64
			eventually(t, 10*time.Second, "the third restart has written its time", func() error {
				if starts = readTimes(t, dir); len(starts) < 4 {
					return fmt.Errorf("got %d starts, want 4", len(starts))
				}
				return nil
			})
			for i, want := range []float64{0, 10, 20} {
				// The time includes the run of the container.
				late := starts[i+1] - starts[i] - want
				speed.AtMost(t, fmt.Sprintf("restart %d is late", i+1), time.Duration(late*float64(time.Second)), 2*time.Second)
				if late < 0 || late >= 10 { // that would be another step
					t.Errorf("restart %d came after %.2f s, want a back-off of %.0f s", i+1, late+want, want)
				}
			}
		})
	}
}
