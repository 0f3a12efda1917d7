package hostvolumes

import (
	"context"
	"errors"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/cache"
	"sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/volumeops"
)

// clone is [provisioner.Provision] for a claim with a dataSource. While the copy runs, the library keeps asking, even
// if the claim is deleted. So a clone that is complete by then gets a PersistentVolume, which leads to its deletion.
func (p *provisioner) clone(
	ctx context.Context, o controller.ProvisionOptions, node *Node, clients []Client, size int64,
) (*corev1.PersistentVolume, controller.ProvisioningState, error) {
	want := volumeops.Clone{Claim: o.PVC, Volume: o.PVName, Size: size, Ended: func() { p.again(o.PVC) }}
	for _, c := range clients {
		want.Clients = append(want.Clients, c.ID)
	}
	id, err := p.Copies.Clone(ctx, want)
	if errors.Is(err, volumeops.ErrCloning) {
		return nil, controller.ProvisioningInBackground, err
	} else if err != nil {
		return nil, controller.ProvisioningFinished, err
	}
	client := node.client(id)
	if i := slices.IndexFunc(clients, func(c Client) bool { return c.ID == id }); i >= 0 {
		client = clients[i] // it may have another Node
	}
	pv := p.persistentVolume(o, client)
	p.Log.Info("volume cloned", "volume", pv.Name, "client", localpv.Client(pv))
	return pv, controller.ProvisioningFinished, nil
}

// cancelDeletedClones ends the copy for a claim as soon as the claim is being deleted.
func (o Options) cancelDeletedClones(claims cache.SharedIndexInformer) {
	cancel := func(x any) {
		if missed, ok := x.(cache.DeletedFinalStateUnknown); ok {
			x = missed.Obj
		}
		if c, ok := x.(*corev1.PersistentVolumeClaim); ok && c.Spec.DataSource != nil && c.Spec.VolumeName == "" {
			o.Copies.CancelClone(c)
		}
	}
	_, _ = claims.AddEventHandler(cache.ResourceEventHandlerFuncs{ // fails only if the informer has stopped
		UpdateFunc: func(old, x any) {
			c := x.(*corev1.PersistentVolumeClaim)
			if c.DeletionTimestamp != nil || c.UID != old.(*corev1.PersistentVolumeClaim).UID {
				cancel(old)
			}
		},
		DeleteFunc: cancel,
	})
}
