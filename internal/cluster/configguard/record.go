package configguard

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// The annotations of the Lease.
const (
	appliedKey = translate.Domain + "/applied-config"
	// allowPrefix and the ID of a conflict accept its harm, until another configuration is stored.
	allowPrefix = "allow-change." + translate.Domain + "/"
)

// Lease returns the name of the Lease with the applied configuration. It is beside that of the election, so it needs no
// further permission. A Node would be no safe place, because each kubelet can write one.
func Lease(c *config.Config) string { return c.LeaderElection.Name + "-config" }

// record is the content of the Lease. Each field can be nil.
type record struct {
	lease   *coordinationv1.Lease
	config  *config.Config
	allowed []string
}

func (g Guard) read(ctx context.Context) (record, error) {
	leases := g.Kube.CoordinationV1().Leases(g.Installed.LeaderElection.Namespace)
	lease, err := leases.Get(ctx, Lease(g.Installed), metav1.GetOptions{})
	switch {
	case hasNoLease(err):
		return record{}, nil
	case err != nil:
		return record{}, fmt.Errorf("read the applied configuration: %w", err)
	}
	r := record{lease: lease}
	for key, value := range lease.Annotations {
		if name, ok := strings.CutPrefix(key, allowPrefix); ok && value == "true" {
			r.allowed = append(r.allowed, name)
		}
	}
	var c config.Config
	if json.Unmarshal([]byte(lease.Annotations[appliedKey]), &c) != nil || len(c.VirtualNodes) == 0 {
		return r, nil
	}
	// Without an election, unrelated installations can have the same Lease.
	common := func(n config.VirtualNode) bool { return find(g.Installed, n.Name) != nil }
	if !g.Installed.LeaderElection.Disabled || slices.ContainsFunc(c.VirtualNodes, common) {
		c.Complete()
		c.DiskPressure.MinFree = loadThreshold(c.DiskPressure.MinFree, config.FormerMinFree)
		c.DiskPressure.MinFreeInodes = loadThreshold(c.DiskPressure.MinFreeInodes, config.FormerMinFreeInodes)
		r.config = &c
	}
	return r, nil
}

// defaultThreshold represents an unset threshold of diskPressure. Earlier releases stored nothing for their own default,
// so an upgrade is a change of that key.
const defaultThreshold = "default"

func loadThreshold(stored any, former string) any {
	switch stored {
	case nil:
		return former
	case defaultThreshold:
		return nil
	}
	return stored
}

// hasNoLease is also true for a role of the user's own, which may allow only the Lease of the election.
func hasNoLease(err error) bool { return apierrors.IsNotFound(err) || apierrors.IsForbidden(err) }

func (g Guard) write(ctx context.Context, old record, cfg *config.Config) error {
	stored := withoutSecrets(cfg)
	config.SetDefault(&stored.DiskPressure.MinFree, any(defaultThreshold))
	config.SetDefault(&stored.DiskPressure.MinFreeInodes, any(defaultThreshold))
	text, err := json.Marshal(stored)
	if err != nil || old.lease != nil && old.lease.Annotations[appliedKey] == string(text) {
		return err
	}
	leases := g.Kube.CoordinationV1().Leases(g.Installed.LeaderElection.Namespace)
	lease := &coordinationv1.Lease{}
	lease.Name, lease.Annotations = Lease(g.Installed), map[string]string{appliedKey: string(text)}
	if old.lease == nil {
		_, err = leases.Create(ctx, lease, metav1.CreateOptions{})
	} else {
		lease.ResourceVersion = old.lease.ResourceVersion
		_, err = leases.Update(ctx, lease, metav1.UpdateOptions{})
	}
	switch {
	case apierrors.IsConflict(err), apierrors.IsAlreadyExists(err):
		return g.Apply(ctx, cfg)
	case err != nil && !hasNoLease(err):
		return fmt.Errorf("store the applied configuration: %w", err)
	}
	return nil
}

// withoutSecrets returns the guarded sections of a configuration.
func withoutSecrets(c *config.Config) *config.Config {
	out := clone(&config.Config{
		Cluster: c.Cluster, Site: c.Site, Nomad: withoutPassword(c.Nomad), VirtualNodes: c.VirtualNodes,
		DiskPressure: c.DiskPressure,
	})
	for i, vn := range c.VirtualNodes {
		out.VirtualNodes[i].Runtimes = map[string]translate.Runtime{}
		for class, r := range vn.Runtimes {
			r.Config = maps.Clone(r.Config)
			delete(r.Config, "auth")
			out.VirtualNodes[i].Runtimes[class] = r
		}
	}
	return out
}

func withoutPassword(n config.Nomad) config.Nomad {
	if u, err := url.Parse(n.Address); err == nil && u.User != nil {
		u.User = nil
		n.Address = u.String()
	}
	return n
}
