package install

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// These are keys in the metadata of the pod network's Nomad namespace.
const (
	// ownerMeta has the ID after which the policies are named.
	ownerMeta = "cluster"
	// configuredMeta has config.cluster of the owner. The two can differ if an earlier release has installed the network.
	configuredMeta = "config_cluster"
)

// selectClusterID checks the ID in the values file at path, and then uses it.
func (c *Clusters) selectClusterID(ctx context.Context, path string, cfg *config.Config) error {
	installed, err := c.kubectl.installed(ctx)
	if found, err := exists(err); err != nil {
		return err
	} else if !found {
		installed = nil
	} else if c.changes.applied != nil {
		installed = c.changes.applied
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
		if found, err := exists(err); err != nil || found && ns.Meta[ownerMeta] == c.id {
			return err
		} else if found && ns.Meta[configuredMeta] == cfg.Cluster {
			c.id = ns.Meta[ownerMeta]
			return nil
		}
	}
	c.id = strings.TrimSuffix(cfg.Cluster, string(cfg.Site))
	return nil
}

// isInstalledHere reports whether the ID in the values file is that of this Kubernetes cluster. The file alone does not
// show that, because kubectl's context can be any cluster. fromKubernetes is c.id from before useClusterID.
func (c *Clusters) isInstalledHere(ctx context.Context, cfg *config.Config, fromKubernetes string) (bool, error) {
	if cfg.Cluster == "" || cfg.Cluster == cfg.Site.Cluster(fromKubernetes) {
		return true, nil
	}
	installed, err := c.kubectl.installed(ctx)
	if found, err := exists(err); found || err != nil {
		return installed.Cluster == cfg.Cluster, err
	}
	// Without the chart, only the token from nomad-setup is left.
	secret, err := c.kube.CoreV1().Secrets(c.kubectl.Namespace).Get(ctx, secretName, metav1.GetOptions{})
	if found, err := exists(err); !found {
		return false, err
	}
	tokens, _, err := c.Nomad.ACLTokens().List(query(ctx, ""))
	pinned := cfg.Site.Object(Name + "-" + strings.TrimSuffix(cfg.Cluster, string(cfg.Site)))
	if err != nil || pinned != c.aclName() &&
		slices.ContainsFunc(tokens, func(t *api.ACLTokenListStub) bool { return t.Name == pinned }) {
		return false, err // another cluster has that ID
	}
	q := query(ctx, "")
	if q.AuthToken = strings.TrimSpace(string(secret.Data[tokenKey])); q.AuthToken == "" {
		return false, nil
	}
	token, _, refused := c.Nomad.ACLTokens().Self(q)
	return refused == nil && token.Name == c.aclName(), nil
}

// networkNamespace returns the Nomad namespace of the pod network.
func networkNamespace(owner, configured string) *api.Namespace {
	ns := &api.Namespace{Name: netbridge, Description: "The pod network", Meta: map[string]string{ownerMeta: owner}}
	if configured != "" {
		ns.Meta[configuredMeta] = configured
	}
	return ns
}

// foreignNetwork returns the error for a pod network that is not ours. Nothing in Nomad says which config.cluster an
// earlier release had, so only the user knows whether this cluster replaces the owner.
func foreignNetwork(path string, ns *api.Namespace, configured string) error {
	err := fmt.Errorf("%s: the Nomad namespace %s was not created for this cluster: remove podNetwork", path, netbridge)
	if configured == "" || ns.Meta[ownerMeta] == "" || ns.Meta[configuredMeta] != "" {
		return err
	}
	linked := *ns
	linked.Meta = maps.Clone(ns.Meta)
	linked.Meta[configuredMeta] = configured
	body, _ := json.Marshal(linked) // it was JSON before
	return fmt.Errorf("%w. Only if this cluster replaces its owner %s, and that one is off, run this instead:\n"+
		"printf %%s '%s' | nomad operator api -X POST /v1/namespace/%s",
		err, ns.Meta[ownerMeta], strings.ReplaceAll(string(body), "'", `'"'"'`), netbridge)
}

// checkClusterID compares the ID in the values file with that of the installation, and with Nomad's jobs. Two
// installations with one ID delete each other's jobs, and one with a new ID loses its own. installed can be nil.
func (c *Clusters) checkClusterID(ctx context.Context, path string, cfg, installed *config.Config) error {
	derived := cfg.Site.Cluster(c.id)
	now, isInstalled := cmp.Or(cfg.Cluster, derived), installed != nil
	switch {
	case isInstalled && cmp.Or(installed.Cluster, derived) != now:
		c.warnOfLoss(fmt.Sprintf("The installation has the cluster ID %s, and %s gives it %s. "+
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
			c.warnOfLoss(fmt.Sprintf("Nomad has jobs with the cluster ID %s. nomad-kubelet will stop "+
				"those whose pods are not in this cluster. If %s is from a cluster that still runs, set config.cluster: %q, "+
				"and run this command again.", now, path, derived))
		}
	}
	return nil
}

// warnOfLoss adds a warning that the user must have read before the chart is installed.
func (c *Clusters) warnOfLoss(warning string) {
	c.Warnings, c.loss = append(c.Warnings, warning), warning
}
