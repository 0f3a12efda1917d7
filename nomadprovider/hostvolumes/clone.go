package hostvolumes

import (
	"context"
	"errors"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/volumeops"
)

// clone is [provisioner.Provision] for a claim with a dataSource. While the copy runs, the library keeps asking, even
// if the claim is deleted. So each clone gets a PersistentVolume, which leads to its deletion.
func (p *provisioner) clone(
	ctx context.Context, o controller.ProvisionOptions, node *Node, clients []Client, size int64,
) (*corev1.PersistentVolume, controller.ProvisioningState, error) {
	want := volumeops.Clone{Claim: o.PVC, Volume: o.PVName, Size: size}
	for _, c := range clients {
		want.Clients = append(want.Clients, c.ID)
	}
	id, err := p.Copies.Clone(ctx, want)
	if errors.Is(err, volumeops.ErrCloning) {
		return nil, controller.ProvisioningInBackground, err
	} else if err != nil {
		return nil, controller.ProvisioningFinished, err
	}
	pv := p.persistentVolume(o, node.client(id))
	p.Log.Info("volume cloned", "volume", pv.Name, "client", localpv.Client(pv))
	return pv, controller.ProvisioningFinished, nil
}
