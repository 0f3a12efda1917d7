package hostvolumes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/volumeops"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
)

// A claim without a PersistentVolume can have data: a leader has died before it saved the object, or etcd is from a
// backup. The name of that volume has the claim's UID.

// findTimeout bounds how long the search for one claim holds up all others.
const findTimeout = 10 * time.Second

// findingAgents is what [Agents] need in addition, to find the volumes of earlier attempts.
type findingAgents interface {
	HasVolume(ctx context.Context, client, name string) (bool, error)
}

var _ findingAgents = (*agents.Agents)(nil)

// suspects returns the places that are worth a question. Without a catalog, these are all clients.
func (p *provisioner) suspects(ctx context.Context, o controller.ProvisionOptions) (all []volumeops.Suspect, _ error) {
	if p.Copies != nil {
		return p.Copies.Suspects(ctx, o.PVC, o.PVName)
	}
	for _, n := range p.Nodes {
		for _, c := range n.Clients() {
			if !slices.ContainsFunc(all, func(s volumeops.Suspect) bool { return s.Client == c.ID }) {
				data := localpv.Data{Client: c.ID, Stored: volumeapi.Stored{Volume: o.PVName}}
				all = append(all, volumeops.Suspect{Data: data})
			}
		}
	}
	return all, nil
}

// ownData returns the data that a claim has already, or nil if it has none for certain.
func (p *provisioner) ownData(ctx context.Context, o controller.ProvisionOptions) (*localpv.Data, error) {
	finder, ok := p.Agents.(findingAgents)
	if !ok {
		return nil, nil
	}
	suspects, err := p.suspects(ctx, o)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()
	has := make([]bool, len(suspects))
	var g errgroup.Group
	g.SetLimit(32)
	for i := range suspects {
		if s := &suspects[i]; s.Silence == nil {
			g.Go(func() error { has[i], s.Silence = finder.HasVolume(ctx, s.Client, s.Volume); return nil })
		}
	}
	_ = g.Wait()
	var found *localpv.Data
	for i, s := range suspects {
		switch {
		case s.Silence != nil:
			err = cmp.Or(err, fmt.Errorf("the claim may have data on Nomad client %s, which must answer first (%w): "+
				"if the client will not return, declare it gone", p.client(s.Client).Name, s.Silence))
		case !has[i]:
		case found != nil || s.Volume != o.PVName || s.Label.UID != "" && s.Label.UID != o.PVC.UID:
			return nil, fmt.Errorf("the claim has data in volume %s on Nomad client %s: run kubectl nomad volume adopt",
				s.Volume, p.client(s.Client).Name)
		default:
			found = &s.Data
		}
	}
	if found != nil {
		return found, nil
	}
	return nil, err
}

// client finds a client in any Node.
func (p *provisioner) client(id string) Client {
	for _, n := range p.Nodes {
		if c := n.client(id); c.Name != id {
			return c
		}
	}
	return Client{ID: id, Name: id}
}

// reuse returns the PersistentVolume for the data of [provisioner.ownData]. If that is not on the selected Node, the
// scheduler selects again.
func (p *provisioner) reuse(
	ctx context.Context, o controller.ProvisionOptions, data *localpv.Data, size int64,
) (*corev1.PersistentVolume, error) {
	// This creates nothing, but checks the kind of the volume, and keeps the client in its pool.
	client, _, err := p.makeOnFirst(ctx, []Client{p.client(data.Client)}, o.PVName, size)
	if err != nil {
		return nil, err
	}
	p.Log.Info("volume found", "volume", o.PVName, "client", client.Name)
	pv := p.persistentVolume(o, client)
	if data.Label.UID != "" {
		localpv.RestoreAttributes(pv.Spec.CSI.VolumeAttributes, data.Label)
	}
	return pv, nil
}
