package doctor

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	// ignoresOldJobs is the first version of Nomad that ignores max_client_disconnect.
	ignoresOldJobs = "1.10.0"
	// maxNamedPods limits the length of a list of pods.
	maxNamedPods = 20
)

// oldJobs names the pods whose jobs have max_client_disconnect instead of a disconnect block. Before the servers have
// [translate.FeatureDisconnect], new jobs have the old setting too, so there is nothing to do yet.
func (d *Doctor) oldJobs(ctx context.Context, r *report.Report) {
	const what = "jobs of pods"
	q, stop := query(ctx, "")
	defer stop()
	servers, err := connect.NomadVersion(q.Context(), d.Nomad)
	var pods []string
	if err == nil {
		if translate.OlderNomad(servers, string(translate.FeatureDisconnect)) {
			return
		}
		var cluster string
		if cluster, err = d.clusterID(ctx); err != nil {
			r.Add(report.Check{Where: atNomad, What: what, Result: report.Unknown, Found: err.Error(),
				Remedy: "repair the access to Kubernetes, or set cluster in the configuration"})
			return
		}
		pods, err = d.podsWithoutDisconnect(ctx, cluster)
	}
	switch {
	case err != nil:
		r.Add(report.Check{Where: atNomad, What: what, Result: report.Unknown, Found: err.Error(), Remedy: applyPolicy})
	case len(pods) == 0:
		r.OK(atNomad, what, "all have a disconnect block")
	default:
		c := report.Check{Where: atNomad, What: what, Result: report.Fail,
			Found:  "no disconnect block: " + strings.Join(pods[:min(len(pods), maxNamedPods)], ", "),
			Breaks: "if the client of such a pod is lost, Nomad 1.10 or later starts a second copy",
			Remedy: "recreate these pods, for example with kubectl rollout restart"}
		if len(pods) > maxNamedPods {
			c.Found += fmt.Sprintf(" and %d more", len(pods)-maxNamedPods)
		}
		if translate.OlderNomad(servers, ignoresOldJobs) {
			c.Result, c.Remedy = report.Warn, "before you upgrade Nomad's servers to 1.10, "+c.Remedy
		}
		r.Add(c)
	}
}

// podsWithoutDisconnect returns NAMESPACE/NAME of each unfinished pod whose job has no disconnect block.
func (d *Doctor) podsWithoutDisconnect(ctx context.Context, cluster string) (pods []string, err error) {
	seen := map[string]bool{}
	for _, vn := range d.Config.VirtualNodes {
		if seen[vn.Namespace] {
			continue
		}
		seen[vn.Namespace] = true
		q, stop := query(ctx, vn.Namespace)
		q.Prefix = translate.JobIDPrefix(cluster)
		stubs, _, err := d.Nomad.Jobs().List(q)
		stop()
		if err != nil {
			return nil, fmt.Errorf("list jobs: %w", err)
		}
		for _, s := range stubs {
			if s.Stop || s.Status == "dead" {
				continue
			}
			q, stop := query(ctx, vn.Namespace)
			job, _, err := d.Nomad.Jobs().Info(s.ID, q)
			stop()
			switch {
			case connect.NotFound(err): // the pod was deleted meanwhile
			case err != nil:
				return nil, fmt.Errorf("read job %s: %w", s.ID, err)
			case job.TaskGroups[0].Disconnect == nil:
				pods = append(pods, s.Name)
			}
		}
	}
	slices.Sort(pods)
	return pods, nil
}
