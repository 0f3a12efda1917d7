package doctor

import (
	"context"
	"strings"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/configguard"
)

// changes reports the keys that nomad-kubelet does not apply. It returns a Doctor for the configuration in effect.
func (d *Doctor) changes(ctx context.Context, r *report.Report) *Doctor {
	const where = configguard.Section
	if d.Kube == nil {
		return d
	}
	if _, err := d.Kube.Discovery().ServerVersion(); err != nil {
		return d // the checks of Kubernetes report it
	}
	wanted := *d.Config
	var v configguard.Verdict
	var err error
	if wanted.Cluster == "" {
		idCtx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		wanted.Cluster, err = connect.ClusterID(idCtx, d.Kube, hclog.NewNullLogger())
		wanted.Cluster = wanted.Site.Cluster(wanted.Cluster)
	}
	if err == nil {
		v, err = configguard.Guard{Kube: d.Kube, Connect: connect.Nomad, Installed: &wanted}.Review(ctx, &wanted)
	}
	if err != nil {
		r.Add(report.Check{Where: where, What: "applied configuration", Result: report.Unknown, Found: err.Error()})
		return d
	}
	if len(v.Harmless) > 0 {
		r.Add(report.Check{
			Where: where, What: strings.Join(v.Harmless, ", "), Result: report.Warn, Found: "not applied yet",
			Remedy: "run nomad-kubelet install --apply. Or run nomad-setup --apply, and then:\n" +
				"kubectl -n " + wanted.LeaderElection.Namespace + " rollout restart deployment nomad-kubelet",
		})
	}
	if len(v.Conflicts) == 0 {
		return d
	}
	for _, c := range v.Conflicts {
		r.Add(report.Check{
			Where: where, What: c.Key, Result: report.Fail, Found: c.Change + ", which nomad-kubelet does not apply",
			Breaks: c.Effect(), Remedy: c.Remedy,
		})
	}
	inEffect := *d
	if inEffect.Config = v.Safe; v.Safe.Nomad != wanted.Nomad {
		inEffect.Nomad, inEffect.NomadErr = connect.Nomad(v.Safe.Nomad)
	}
	return &inEffect
}
