package doctor

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/otherclusters"
)

// clusterID returns the ID that the jobs of this cluster have.
func (d *Doctor) clusterID(ctx context.Context) (string, error) {
	if d.Config.Cluster != "" {
		return d.Config.Cluster, nil
	} else if d.Kube == nil {
		return "", errors.New("the cluster's ID is unknown without access to Kubernetes")
	}
	ctx, stop := context.WithTimeout(ctx, callTimeout)
	defer stop()
	id, err := connect.ClusterID(ctx, d.Kube, hclog.NewNullLogger())
	if err != nil {
		return "", err
	}
	return d.Config.Site.Cluster(id), nil
}

// otherClusters names the pods that run for another cluster ID.
func (d *Doctor) otherClusters(ctx context.Context, r *report.Report) {
	if d.Kube == nil {
		return
	}
	ctx, stop := context.WithTimeout(ctx, callTimeout)
	defer stop()
	c := report.Check{Where: atNomad, What: "jobs of other cluster IDs", Result: report.Unknown}
	own, err := d.clusterID(ctx)
	if err != nil {
		c.Found, c.Remedy = err.Error(), installChart
		r.Add(c)
		return
	}
	jobs, err := otherclusters.Jobs(ctx, d.Nomad, d.Config.VirtualNodes, own)
	var names []string
	for _, job := range jobs {
		names = append(names, fmt.Sprintf("%s (pod %s)", job.ID, job.Pod))
	}
	switch {
	case err != nil:
		c.Found, c.Remedy = err.Error(), applyPolicy
	case len(jobs) == 0:
		c.Result, c.Found = report.OK, "none; this cluster has the ID "+own
	default:
		c.Result, c.Found = report.Warn, fmt.Sprintf("this cluster has the ID %s, and there are %s", own, someOf(names))
		c.Breaks = "if their cluster is gone, nothing stops them, and they keep their volumes"
		c.Remedy = "unless another cluster uses this Nomad, stop them (docs/operate/recovery.md); to see all: " + listVolumes
	}
	r.Add(c)
}
