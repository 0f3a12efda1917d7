package install

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// selectClusterID checks the ID in the values file at path, and then uses it.
func (c *Clusters) selectClusterID(ctx context.Context, path string, cfg *config.Config) error {
	installed, err := c.kubectl.installed(ctx)
	if found, err := exists(err); err != nil {
		return err
	} else if !found {
		installed = nil
	}
	if err := c.checkClusterID(ctx, path, cfg, installed); err != nil {
		return err
	}
	return c.useClusterID(ctx, cfg)
}

// useClusterID names the policies and the pod network after the ID in the values file. So a rebuilt cluster finds
// those of its predecessor. Earlier releases have always used the ID from Kubernetes, and such names stay.
func (c *Clusters) useClusterID(ctx context.Context, cfg *config.Config) error {
	if cfg.Cluster == "" || cfg.Cluster == cfg.Site.Cluster(c.id) {
		return nil
	}
	_, _, err := c.Nomad.ACLPolicies().Info(c.aclName(), query(ctx, ""))
	if named, err := exists(err); named || err != nil {
		return err
	}
	if cfg.Site == "" {
		// uninstall deletes the pod network after the policy, and may have been interrupted.
		ns, _, err := c.Nomad.Namespaces().Info(netbridge, query(ctx, ""))
		if found, err := exists(err); err != nil || found && ns.Meta["cluster"] == c.id {
			return err
		}
	}
	c.id = strings.TrimSuffix(cfg.Cluster, string(cfg.Site))
	return nil
}

// checkClusterID compares the ID in the values file with that of the installation, and with Nomad's jobs. Two
// installations with one ID delete each other's jobs, and one with a new ID loses its own. installed can be nil.
func (c *Clusters) checkClusterID(ctx context.Context, path string, cfg, installed *config.Config) error {
	derived := cfg.Site.Cluster(c.id)
	now, isInstalled := cmp.Or(cfg.Cluster, derived), installed != nil
	switch {
	case isInstalled && cmp.Or(installed.Cluster, derived) != now:
		c.Warnings = append(c.Warnings, fmt.Sprintf("The installation has the cluster ID %s, and %s gives it %s. "+
			"After helm upgrade, nothing manages the Nomad jobs with the ID %[1]s. Check config.cluster.",
			cmp.Or(installed.Cluster, derived), path, now))
	case isInstalled && cfg.Cluster == "":
		c.Warnings = append(c.Warnings, fmt.Sprintf("A rebuilt Kubernetes cluster would get another ID, and leave the "+
			"old pods running. To prevent that, set config.cluster: %q in %s", derived, path))
	case isInstalled || now == derived:
	case strings.HasPrefix(now, c.id):
		return fmt.Errorf("%s: config.cluster: %s is the ID of another release of this cluster: set it to %q",
			path, now, derived)
	default:
		jobs, _, err := c.Nomad.Jobs().List(query(ctx, "*"))
		if err != nil {
			return err
		}
		ours := func(j *api.JobListStub) bool { _, _, ok := translate.Owner(now, j.ID); return ok }
		if slices.ContainsFunc(jobs, ours) {
			c.Warnings = append(c.Warnings, fmt.Sprintf("Nomad has jobs with the cluster ID %s. nomad-kubelet will stop "+
				"those whose pods are not in this cluster. If %s is from a cluster that still runs, set config.cluster: %q, "+
				"and run this command again.", now, path, derived))
		}
	}
	return nil
}
