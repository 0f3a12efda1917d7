package autoscale

import (
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	"golang.org/x/sync/errgroup"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/scalelab"
)

var (
	strict = flag.Bool("strict", false, "fail when a goal is missed")
	output = flag.String("figures", "../../../.dev/bench-autoscale.json", "the JSON file to write")
)

func BenchmarkAutoscale(b *testing.B) {
	l, report := scalelab.Up(b, devcluster.Options{}), figures.New(*strict)
	l.Empty()
	slowest := func(figure string, rounds int, goal time.Duration, measure func() time.Duration) {
		var times []time.Duration
		for range rounds {
			times = append(times, measure().Round(10*time.Millisecond))
		}
		report.Goal(b, figure, fmt.Sprint(times), "", goal.String(), slices.Max(times) <= goal)
	}
	slowest("From a ready client to a Ready pod", 3, 10*time.Second, func() time.Duration { return firstPod(l) })

	r := rand.New(rand.NewPCG(1, 1))
	var cpu, memory float64
	add := func(n int) {
		for range n {
			milliCPU, mb := 20+r.Int64N(scalelab.MilliCPU/2), 16+r.Int64N(scalelab.MemoryMB/2)
			l.Create(scalelab.Pod(milliCPU, mb))
			cpu, memory = cpu+float64(milliCPU), memory+float64(mb)
		}
		for last := -1; last != l.Gauge("wanted"); time.Sleep(4 * time.Second) {
			last = l.Gauge("wanted")
		}
	}
	oneMore := func() time.Duration {
		before, begin := l.Gauge("wanted"), time.Now()
		l.Create(scalelab.Pod(scalelab.MilliCPU, scalelab.MemoryMB))
		l.Await("the metric rises", func() bool { return l.Gauge("wanted") > before })
		return time.Since(begin)
	}
	add(200)
	wanted, bound := float64(l.Gauge("wanted")), math.Ceil(max(cpu/scalelab.MilliCPU, memory/scalelab.MemoryMB))
	report.Goal(b, "Clients for 200 pods", fmt.Sprint(wanted), fmt.Sprint(bound), "1.2 times + 1",
		wanted >= bound && wanted <= 1.2*bound+1)
	slowest("From a new pod to the metric, beside 200", 5, 2*time.Second, oneMore)
	add(1800)
	slowest("From a new pod to the metric, beside 2,000", 5, 2*time.Second, oneMore)
	l.Must(report.Write(*output))
}

// firstPod starts a machine for a waiting pod.
func firstPod(l *scalelab.Lab) time.Duration {
	var clientReady time.Time
	g, ctx := errgroup.WithContext(l.TB.Context())
	g.Go(func() error { return l.Machines()[0].Start(ctx) })
	g.Go(func() error {
		for clientReady.IsZero() && timeutil.Sleep(ctx, 20*time.Millisecond) {
			if list, _, _ := l.Nomad.Nodes().List(nil); len(list) > 0 && list[0].Status == api.NodeStatusReady {
				clientReady = time.Now()
			}
		}
		return nil
	})
	begin := time.Now()
	podReady := begin.Add(l.Run(scalelab.Pod(100, 100)))
	l.Must(g.Wait())
	l.DeletePods()
	l.Empty()
	return podReady.Sub(clientReady)
}
