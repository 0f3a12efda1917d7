package bench

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"testing"
	"time"

	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// BenchmarkMetrics measures the CPU time that nomad-kubelet needs for its own metrics with 1000 pods.
func BenchmarkMetrics(b *testing.B) {
	const n, scrapes, interval = 1000, 300, 15 * time.Second
	tc := cluster
	ns := tc.namespace(b)
	get := func(path string) []byte { return tc.kubeletGet(b, path) }
	series := func() int { return bytes.Count(get("metrics"), []byte("\nnomad_kubelet_")) }
	empty := series()
	ctx, cancel := context.WithTimeout(b.Context(), 2*manyTimeout)
	defer cancel()
	go func() {
		defer cancel()
		pods, err := tc.create(ctx, ns, n, mockPod)
		if err == nil {
			_, err = tc.pods.await(ctx, pods)
		}
		if err != nil {
			b.Error(err)
		}
	}()
	// Count the samples of a CPU profile that are in the code of metrics and traces.
	pprof := exec.Command("go", "tool", "pprof", "-top", "-nodefraction=0",
		"-focus=client_golang|component-base/metrics|opentelemetry|Timeline|countChanges|reach$")
	for ctx.Err() == nil {
		file := b.TempDir() + "/profile"
		must(b, os.WriteFile(file, get("debug/pprof/profile?seconds=10"), 0o600))
		pprof.Args = append(pprof.Args, file)
	}
	out, err := pprof.Output()
	must(b, err)
	m := regexp.MustCompile(`accounting for \S+ (\S+)% (of \S+)`).FindStringSubmatch(string(out))
	share, err := strconv.ParseFloat(m[1], 64)
	must(b, err)
	report.Goal(b, "metrics: CPU while 1000 pods start", m[1]+" %", m[2], "at most 2 %", share <= 2)

	pid, err := tc.pid(devcluster.NomadKubelet)
	must(b, err)
	before, err := processCPU(pid)
	must(b, err)
	for range scrapes {
		get("metrics")
	}
	after, err := processCPU(pid)
	must(b, err)
	each := (after - before) / scrapes
	share = 100 * each / interval.Seconds()
	report.Goal(b, "- a scrape every 15 s", fmt.Sprintf("%.2f %% of a core", share),
		fmt.Sprintf("%.1f ms each", 1000*each), "at most 2 %", share <= 2)
	report.Goal(b, "- series", fmt.Sprint(series()), fmt.Sprint("without pods: ", empty), "equal", series() == empty)
	must(b, tc.removePods(b.Context(), ns))
}

func (tc *testCluster) kubeletGet(b *testing.B, path string) []byte {
	conf, err := tc.RESTConfig()
	must(b, err)
	conf.Host, conf.Insecure, conf.CAData, conf.CAFile = "https://"+tc.KubeletAddress(), true, nil, ""
	body, err := kubernetes.NewForConfigOrDie(conf).CoreV1().RESTClient().Get().RequestURI("/" + path).DoRaw(b.Context())
	must(b, err)
	return body
}
