package volumeops

import (
	"context"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	storage "k8s.io/component-helpers/storage/volume"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/claimcheck"
)

// Promised returns the client on which a claim is about to get its volume, or "". s may be nil.
func (s *Service) Promised(claim types.NamespacedName) string {
	if s == nil {
		return ""
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.promised[claim]
}

func (s *Service) promise(claim types.NamespacedName, client string) (withdraw func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.promised[claim] = client
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.promised, claim)
	}
}

// provide gets a claim its volume, if it waits for its first pod. Like the scheduler, it selects a Node for it.
func (c *session) provide(ctx context.Context, key types.NamespacedName) error {
	claim, err := c.getClaim(ctx, key)
	if err != nil || claim.Spec.VolumeName != "" {
		return err
	}
	class, err := c.Kube.StorageV1().StorageClasses().
		Get(ctx, storage.GetPersistentVolumeClaimClass(claim), metav1.GetOptions{})
	if err != nil {
		return fmt.Errorf("read the StorageClass of claim %s: %w: use %s", key, err, c.Site.Object(claimcheck.Class))
	} else if class.Provisioner != c.Site.Provisioner() || claim.Spec.DataSource != nil {
		return fmt.Errorf("claim %s will not get an empty local volume: use the StorageClass %s, and no dataSource",
			key, c.Site.Object(claimcheck.Class))
	} else if err := claimcheck.Provisionable(&claim.Spec); err != nil {
		return err
	}
	if claim.Annotations[storage.AnnSelectedNode] == "" {
		on, err := c.firstClient(ctx, key)
		if err != nil {
			return err
		}
		defer c.promise(key, on.ID)()
		c.note("Creating the volume on %s.", on.Name)
		var node string
		for _, n := range c.Nodes { // the Node of a client comes after that of its pool
			if n.Has(on) {
				node = n.Name
			}
		}
		if _, err := c.annotateClaim(ctx, key, storage.AnnSelectedNode, node); err != nil {
			return err
		}
	}
	bound := func(ctx context.Context) (bool, error) {
		claim, err := c.getClaim(ctx, key)
		return err == nil && claim.Spec.VolumeName != "", nil
	}
	if wait.PollUntilContextTimeout(ctx, 100*time.Millisecond, 2*patience, false, bound) != nil {
		return fmt.Errorf("the claim has got no volume: see kubectl describe pvc -n %s %s", key.Namespace, key.Name)
	}
	return nil
}

// firstClient chooses the client for a new claim: that of --to, or that of the other claims of its pod, or any.
func (c *session) firstClient(ctx context.Context, key types.NamespacedName) (client, error) {
	p, err := c.newPlanner(ctx)
	if err != nil {
		return client{}, err
	}
	st, err := p.gather(ctx, key.Namespace, []string{key.Name})
	if err != nil {
		return client{}, err
	}
	if c.To == "" && len(st.volumes) > 0 {
		p.wanted, _ = c.Clients.Client(st.volumes[0].client())
	}
	err = p.choose(ctx, st)
	return st.to, err
}
