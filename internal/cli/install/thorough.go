package install

import (
	"context"
	"sync"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/podprobe"
)

// runProbes runs all probes at the same time, and returns their results in the order of [podprobe.All].
func (t *nodeTest) runProbes(ctx context.Context) []report.Check {
	checks := make([]report.Check, len(podprobe.All))
	var wg sync.WaitGroup
	for i, p := range podprobe.All {
		wg.Go(func() { checks[i] = t.runProbe(ctx, p) })
	}
	wg.Wait()
	return checks
}

func (t *nodeTest) runProbe(ctx context.Context, p podprobe.Probe) report.Check {
	begin := time.Now()
	// Each probe has its own client, so that client-go's rate limit does not delay it.
	kube, _, err := t.kubectl.Client()
	if err == nil {
		err = p.Run(ctx, podprobe.Target{
			API: kube.CoreV1(), In: t.kubectl.Namespace, Kubectl: t.kubectl.Command, Node: t.node, Image: t.Image,
		}, t.Timeout)
	}
	c := t.result(ctx, p.Name, begin, err)
	if c.Result == report.Fail {
		c.Breaks, c.Remedy = p.Breaks, "see docs/design/probes.md#a-thorough-test-fails"
	}
	return c
}
