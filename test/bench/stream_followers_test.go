package bench

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

var (
	followerCount = flag.Int("followers", 200, "number of clients that follow logs at the same time")
	followerPods  = flag.Int("follower-pods", 8, "number of pods to measure, with and without followers of logs")
)

const (
	// followedPods is the number of pods that write logs.
	followedPods = 4
	// followerWindow is how long the memory and CPU time are measured.
	followerWindow = 20 * time.Second
	// followerKiB is the goal for the memory of nomad-kubelet per follower.
	followerKiB = 512.0
)

// countScript writes a line each second: its number, and the time since the boot in seconds.
const countScript = `n=0; while :; do n=$((n+1)); read -r up rest < /proc/uptime; echo "$n $up"; sleep 1; done`

// follower reads a log until its context ends.
type follower struct {
	mu      sync.Mutex
	lines   int
	last    int
	took    []time.Duration
	failed  error
	started chan struct{} // closed at the first line
}

func (f *follower) read(log io.Reader) {
	for lines := bufio.NewReader(log); ; {
		line, err := lines.ReadString('\n')
		if f.record(line, uptime(), err) != nil {
			return
		}
	}
}

// record checks a line, and records how long it took to arrive.
func (f *follower) record(line string, now time.Duration, err error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	n, up := 0, ""
	if err == nil {
		_, err = fmt.Sscanf(line, "%d %s", &n, &up)
	}
	if err == nil && f.lines > 0 && n != f.last+1 {
		err = fmt.Errorf("got line %d after line %d", n, f.last)
	}
	written, parseErr := parseUptime(up)
	if err == nil {
		err = parseErr
	}
	if err != nil {
		f.failed = err
		return err
	}
	if f.lines++; f.lines == 1 {
		close(f.started)
	} else { // the first line was written before the follower started
		f.took = append(f.took, now-written)
	}
	f.last = n
	return nil
}

// readyTimes are the times until pods are Ready: all from their creation, after from Nomad's running event.
type readyTimes struct{ all, after []time.Duration }

// BenchmarkLogFollowers measures many clients that follow the logs of a few pods. New pods must become Ready as fast as
// without followers.
func BenchmarkLogFollowers(b *testing.B) {
	tc, n := cluster, *followerCount
	ns := tc.namespace(b)
	ctx, cancel := context.WithTimeout(b.Context(), streamTimeout)
	defer cancel()
	events := newJobWatch()
	events.follow(ctx, tc.nomad, tc.profile.Namespace)
	pods, err := tc.create(ctx, ns, followedPods, func(name string) *corev1.Pod {
		p := pod(name)
		p.Spec.Containers[0].Command = []string{"sh", "-c", "trap 'exit 0' TERM\n" + countScript}
		return p
	})
	must(b, err)
	_, err = tc.pods.await(ctx, pods)
	must(b, err)
	pid, err := tc.pid(devcluster.NomadKubelet)
	must(b, err)
	var without, with readyTimes
	without.add(b, ctx, tc, ns, "a", events, *followerPods/2+1)
	must(b, tc.waitIdle(ctx))
	empty, _, err := memory(pid)
	must(b, err)

	following, leave := context.WithCancel(ctx)
	defer leave()
	all := tc.followers(b, following, pods, n)
	time.Sleep(followerWindow / 2) // until the start of the followers is over
	early, _, err := memory(pid)
	must(b, err)
	before, err := tc.cpu()
	must(b, err)
	time.Sleep(followerWindow)
	after, err := tc.cpu()
	must(b, err)
	late, _, err := memory(pid)
	must(b, err)
	with.add(b, ctx, tc, ns, "b", events, *followerPods)
	took, lines := collectFollowers(b, all)
	leave()
	must(b, tc.waitIdle(ctx))
	without.add(b, ctx, tc, ns, "c", events, *followerPods/2+1)
	must(b, tc.removePods(b.Context(), ns))

	used := diff(before, after)
	cores := func(component string) float64 { return used[component] / followerWindow.Seconds() }
	name := fmt.Sprintf("%d followers of the logs of %d pods", n, followedPods)
	report.Add(name+": from writing a line to its arrival", fineSpread(took),
		fmt.Sprintf("%d lines, no line missing; CPU cores: nomad-kubelet %.2f, Nomad %.2f, API server %.2f",
			lines, cores(devcluster.NomadKubelet), cores(devcluster.Nomad), cores(devcluster.APIServer)))
	each := (late - empty) * 1024 / float64(n)
	report.Goal(b, "- resident memory of nomad-kubelet per follower", fmt.Sprintf("%.0f KiB", each),
		fmt.Sprintf("without followers %.0f MiB, after %s %.0f MiB, after %s more %.0f MiB",
			empty, followerWindow/2, early, followerWindow, late),
		fmt.Sprintf("at most %.0f KiB", followerKiB), each <= followerKiB)
	report.Add("- a new pod at the same time, created to Ready", spread(with.all),
		"without followers: "+spread(without.all))
	reportAdded(b, "- from Nomad's running event to Ready in the API server", "without followers",
		with.after, without.after)
}

// followers starts n followers, and returns when each has received a line.
func (tc *testCluster) followers(b *testing.B, ctx context.Context, pods []*corev1.Pod, n int) []*follower {
	b.Helper()
	cfg, err := tc.RESTConfig()
	must(b, err)
	cfg.QPS, cfg.Burst = 2000, 4000
	kube, err := kubernetes.NewForConfig(cfg)
	must(b, err)
	all := make([]*follower, n)
	must(b, parallel(n, func(i int) error {
		p, tail := pods[i%len(pods)], int64(1)
		log, err := kube.CoreV1().Pods(p.Namespace).GetLogs(p.Name,
			&corev1.PodLogOptions{Follow: true, TailLines: &tail}).Stream(ctx)
		if err != nil {
			return err
		}
		f := &follower{started: make(chan struct{})}
		all[i] = f
		go func() {
			defer log.Close()
			f.read(log)
		}()
		select {
		case <-f.started:
			return nil
		case <-ctx.Done():
			return fmt.Errorf("follower %d received nothing: %w", i, ctx.Err())
		}
	}))
	return all
}

// collectFollowers returns the times and the number of all lines. It fails the benchmark if a follower missed a line or
// is late.
func collectFollowers(b *testing.B, all []*follower) (took []time.Duration, lines int) {
	b.Helper()
	least, most := 1<<62, 0
	for i, f := range all {
		f.mu.Lock()
		if f.failed != nil {
			b.Errorf("follower %d: %v", i, f.failed)
		}
		took, lines = append(took, f.took...), lines+f.lines
		least, most = min(least, f.last), max(most, f.last)
		f.mu.Unlock()
	}
	if most-least > 10 { // a few, because the pods did not start at the same time
		b.Errorf("a follower received line %d, but another one only line %d", most, least)
	}
	return took, lines
}

// add creates pods one after another, and adds their times.
func (r *readyTimes) add(b *testing.B, ctx context.Context, tc *testCluster, ns, prefix string, events *jobWatch,
	n int) {
	b.Helper()
	for i := range n {
		start := time.Now()
		p, err := tc.kube.CoreV1().Pods(ns).Create(ctx, pod(fmt.Sprintf("%s%d", prefix, i)), metav1.CreateOptions{})
		must(b, err)
		times, err := tc.pods.await(ctx, []*corev1.Pod{p})
		must(b, err)
		id := translate.JobID(tc.ClusterID(), p.UID)
		ran, err := events.await(ctx, []string{id})
		must(b, err)
		// The first pod only warms up. The pods of the prefix b are created when all is warm.
		if i > 0 || strings.HasPrefix(prefix, "b") {
			ready := times[p.UID].ready
			r.all, r.after = append(r.all, ready.Sub(start)), append(r.after, ready.Sub(ran[id]))
		}
		zero := int64(0)
		must(b, tc.kube.CoreV1().Pods(ns).Delete(ctx, p.Name, metav1.DeleteOptions{GracePeriodSeconds: &zero}))
	}
}
