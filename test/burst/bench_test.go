package burst

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/procfs"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

const defaultAfter = 30 * time.Second

func benchScene(b *testing.B, change func(*config.VirtualNode)) *scene {
	s := newScene(b)
	s.timeout = 15 * time.Minute
	s.configure(change)
	return s
}

// deployMany creates 200 pods in 10 Deployments on a full cluster. It returns the time until all are ready.
func (s *scene) deployMany(changes ...string) time.Duration {
	start := time.Now()
	for i := range 10 {
		s.deploy(fmt.Sprint("app", i), 20, 5, changes...)
	}
	s.awaitReady("", 1, 200)
	return time.Since(start)
}

// BenchmarkManyPods bursts 200 mock pods, and moves them back.
func BenchmarkManyPods(b *testing.B) {
	s := benchScene(b, func(n *config.VirtualNode) { n.Burst.After.Duration = defaultAfter })
	s.fill("filler", 2000)
	manual := s.deployMany(tolerating)
	s.kubectl("delete", "deployments", "--all")
	s.await("the pods and their jobs are deleted", func() bool {
		if len(s.pods("")) > 1 {
			return false
		}
		jobs, _, err := nomad.Jobs().List(nil)
		return err == nil && len(jobs) == 0
	})
	took, goal := s.deployMany(), defaultAfter+manual*11/10
	report.Goal(b, "200 pods on a full cluster, until all are ready", seconds(took),
		"with a hand-written toleration: "+seconds(manual), "at most "+seconds(goal), took <= goal)

	start := time.Now()
	s.free("filler")
	s.awaitReady("", 200, 0)
	each := s.metric(`home_evictions_total{node="nomad",result="evicted"}`) / 200
	report.Goal(b, "200 pods move home, evictions for each pod", fmt.Sprintf("%.2f", each),
		"took "+seconds(time.Since(start)), "1 to 1.05", each >= 1 && each <= 1.05)
}

func seconds(d time.Duration) string { return fmt.Sprintf("%.1f s", d.Seconds()) }

// BenchmarkHomeFirst frees capacity for 10 of 20 pods during the wait, and then scales down by half.
func BenchmarkHomeFirst(b *testing.B) {
	s := benchScene(b, func(n *config.VirtualNode) { n.Burst.After.Duration, n.Burst.Home = defaultAfter, nil })
	s.fill("filler", 1500)
	s.fill("small", 500)
	s.deploy("app", 20, 50)
	s.await("all pods are unschedulable", func() bool { return s.events("app", "FailedScheduling", "") >= 20 })
	s.free("small")
	atHome := func(figure string, total int) {
		s.await("all pods are ready", func() bool { return s.ready("app", home)+s.ready("app", virtual) == total })
		n := s.ready("app", home)
		report.Goal(b, figure, fmt.Sprintf("%d of %d pods at home", n, total), "", "10", n == 10)
	}
	atHome("capacity for 10 opens during the wait", 20)
	s.kubectl("scale", "deployment/app", "--replicas=10")
	atHome("scale-down by half", 10)
}

func BenchmarkService(b *testing.B) {
	s := fullScene(b)
	s.timeout = 10 * time.Minute
	calls, failures := s.moveBehindService(20)
	report.Goal(b, "20 real pods move home behind a Service", fmt.Sprintf("%d of %d calls failed", failures, calls), "",
		"0", failures == 0)
}

// BenchmarkDecisions measures the decisions about 2,000 pending pods in 20 sizes. The virtual node accepts no pods, so
// the dry runs are Nomad's only work.
func BenchmarkDecisions(b *testing.B) {
	const n = 2000
	s := benchScene(b, func(n *config.VirtualNode) { n.Limits["pods"], n.Burst = 0, nil })
	s.fill("filler", 2000)
	for i := range n {
		s.pod(fmt.Sprint("app", i), 10+i%20)
	}
	s.await("all pods are unschedulable", func() bool {
		list := s.pods("")
		return len(list) > n && !slices.ContainsFunc(list, func(p *corev1.Pod) bool { return p.Status.Conditions == nil })
	})
	start, before := time.Now(), s.cpuSeconds(devcluster.Nomad)
	s.configure(func(n *config.VirtualNode) { n.Limits["pods"] = 0 })
	s.await("all pods are allowed", func() bool {
		time.Sleep(200 * time.Millisecond) // a scrape for each change would be the main load
		return s.metric(`burst_decisions_total{node="nomad",result="allowed"}`) == n
	})
	took := time.Since(start)
	report.Add("decisions with 2,000 pending pods", fmt.Sprintf("%.0f a second", n/took.Seconds()),
		fmt.Sprintf("Nomad: %.0f dry runs, %.1f CPU seconds in %s", s.metric("burst_plans_total"),
			s.cpuSeconds(devcluster.Nomad)-before, seconds(took)))
	s.must(kube.CoreV1().Pods(s.ns).DeleteCollection(b.Context(), metav1.DeleteOptions{}, metav1.ListOptions{}))
}

func (s *scene) cpuSeconds(component string) float64 {
	process, err := procfs.NewProc(cluster.PID(component))
	s.must(err)
	stat, err := process.Stat()
	s.must(err)
	return stat.CPUTime()
}
