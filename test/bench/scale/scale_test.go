package scale

import (
	"cmp"
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
)

var (
	strict   = flag.Bool("strict", false, "fail when a goal is missed")
	clients  = flag.Int("clients", 100, "number of simulated clients")
	pods     = flag.Int("pods", 10000, "number of pods, above 2000; a new leader finds half of them")
	idleTime = flag.Duration("idle", 3*time.Minute, "how long to measure idle pods; 3 minutes include one list of all jobs")
)

var components = []string{devcluster.NomadKubelet, devcluster.Nomad, devcluster.APIServer}

// cpu returns the CPU seconds that each of the components uses during a call.
func (f *fleet) cpu(during func()) (seconds [3]float64) {
	for i, name := range components {
		seconds[i] = -f.stat(name).CPUTime()
	}
	during()
	for i, name := range components {
		seconds[i] += f.stat(name).CPUTime()
	}
	return seconds
}

func (f *fleet) megabytes(component string) int { return f.stat(component).ResidentMemory() / 1e6 }

func BenchmarkScale(b *testing.B) {
	const base = 50
	f, report := newFleet(b, *clients), figures.New(*strict)
	f.grow(2 * base)
	baseHeap := f.liveHeap()
	// measure returns the CPU time and the memory for each pod, and the share of a core while the pods are idle.
	measure := func(n int, window time.Duration) (milliseconds, kilobytes, percent float64) {
		f.grow(n / 5)
		sample := float64(n - f.created) // enough pods to include their share of the periodic lists
		start := f.cpu(func() { f.grow(n) })
		idle := f.cpu(func() { time.Sleep(window) })
		for i, name := range components {
			report.Add(fmt.Sprintf("%d pods: %s", n, name), fmt.Sprintf("%.1f ms for a start; idle %.1f %% of a core; %d MB",
				start[i]*1000/sample, 100*idle[i]/window.Seconds(), f.megabytes(name)), "")
		}
		return start[0] * 1000 / sample, (f.liveHeap() - baseHeap) / 1000 / float64(n-2*base), 100 * idle[0] / window.Seconds()
	}
	smallCPU, smallHeap, _ := measure(1000, *idleTime/3)
	f.grow(*pods / 2)
	cpu, heap, idle := measure(*pods, *idleTime)
	ratio := func(figure string, large, small float64) {
		report.Goal(b, figure, fmt.Sprintf("%.1f, ratio %.2f", large, large/small), fmt.Sprintf("%.1f at 1000 pods", small),
			"at most 1.2", large/small <= 1.2)
	}
	ratio("CPU for the start of a pod, ms", cpu, smallCPU)
	ratio("live heap for each further pod, kB", heap, smallHeap)
	report.Goal(b, "idle, % of a core", fmt.Sprintf("%.1f", idle), "", "1 for 1000 pods", idle <= float64(*pods)/1000)
	resident := f.megabytes(devcluster.NomadKubelet)
	report.Goal(b, "resident memory, MB", fmt.Sprint(resident), "", "60 for 1000 pods", resident <= *pods*60/1000)
	without, during := f.startsAroundList()
	slowest, median := slices.Max(during), figures.Median(without)
	report.Goal(b, "the slowest start during a list", fmt.Sprintf("%s of %d", slowest, len(during)),
		fmt.Sprintf("without one: median %s, slowest %s", median, slices.Max(without)), "twice the median", slowest <= 2*median)
	f.Must(report.Write("../../../.dev/bench-scale.json"))
}

func BenchmarkScaleNewLeader(b *testing.B) {
	f, report := newFleet(b, *clients), figures.New(*strict)
	median := func(pods int) takeover {
		f.grow(pods)
		all := []takeover{f.newLeader(), f.newLeader(), f.newLeader()}
		slices.SortFunc(all, func(a, b takeover) int { return cmp.Compare(a.firstPod, b.firstPod) })
		report.Add(fmt.Sprintf("%d pods: range of the first pod", pods),
			fmt.Sprintf("%.1f to %.1f s", all[0].firstPod.Seconds(), all[2].firstPod.Seconds()), "")
		return all[1]
	}
	few, many := median(50), median(*pods/2)
	report.Goal(b, "a new leader", many.String(), few.String()+" with 50 pods", "first pod at most twice as late",
		many.firstPod <= 2*few.firstPod)
	f.Must(report.Write("../../../.dev/bench-leader.json"))
}

func (t takeover) String() string {
	return fmt.Sprintf("first pod %.1f s with %.1f CPU seconds of %s, caught up %.1f s, %d requests", t.firstPod.Seconds(),
		t.cpu, components, t.caughtUp.Seconds(), t.requests)
}
