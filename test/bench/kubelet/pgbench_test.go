package kubelet

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/debianimage"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// BenchmarkPgbench runs PostgreSQL and pgbench in one pod with a claim, on each kind of node.
func BenchmarkPgbench(b *testing.B) {
	const goal = 0.95
	archive := debianimage.Patroni.Archive(b, "../../..")
	volume := b.TempDir() // on the file system of the cluster's directory, which has the claims on Nomad
	c := bench{report: figures.New(*strict), Cluster: testbed.Up(b, devcluster.Options{PodNetwork: true})}
	c.Must(c.LoadImages(b.Context(), archive))
	c.apply("testdata/local-volume.yaml", "NODE", devcluster.OnPremNode, "DIRECTORY", volume)
	nodes := []string{devcluster.VirtualNode, devcluster.OnPremNode}
	for _, node := range nodes {
		c.apply("testdata/postgresql.yaml", "NODE", node)
		c.Kubectl("", "wait", "--for=condition=Ready", "--timeout=2m", "pod/"+node)
		c.Kubectl("", "exec", node, "--", "pgbench", "--initialize", "--scale=4")
		c.pgbench(node) // warms the caches
	}
	// The speed of a disk drifts, so each round is short, has its own ratio, and reverses the order.
	rates := map[string][]float64{}
	var ratios []float64
	for i := range 2 * *rounds {
		for _, node := range nodes {
			rates[node] = append(rates[node], c.pgbench(node))
		}
		ratios = append(ratios, rates[devcluster.VirtualNode][i]/rates[devcluster.OnPremNode][i])
		slices.Reverse(nodes)
	}
	c.report.Detail("transactions per second", rates)
	ratio := figures.Median(ratios)
	c.report.Goal(b, "pgbench with a claim",
		fmt.Sprintf("%.0f/s, ratio %.2f, rounds from %.2f to %.2f", figures.Median(rates[devcluster.VirtualNode]), ratio,
			slices.Min(ratios), slices.Max(ratios)),
		fmt.Sprintf("%.0f/s", figures.Median(rates[devcluster.OnPremNode])), fmt.Sprint("at least ", goal), ratio >= goal)
	c.clear()
	c.Must(c.report.Write("../../../.dev/bench-pgbench.json"))
}

// pgbench returns the transactions per second of one round in a pod.
func (c bench) pgbench(pod string) float64 {
	out := c.Kubectl("", "exec", pod, "--", "pgbench", "--client=4", "--time=2")
	match := regexp.MustCompile(`tps = ([\d.]+)`).FindStringSubmatch(out)
	if match == nil {
		c.TB.Fatalf("pgbench has printed no rate:\n%s", out)
	}
	rate, err := strconv.ParseFloat(match[1], 64)
	c.Must(err)
	return rate
}

// apply applies a manifest, after replacing words in it.
func (c bench) apply(file string, oldNew ...string) {
	text, err := os.ReadFile(file)
	c.Must(err)
	c.Kubectl(strings.NewReplacer(oldNew...).Replace(string(text)), "apply", "-f-")
}
