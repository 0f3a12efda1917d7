package hostvolumes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/abandoned"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumesize"
)

// sweepInterval is the pause between two looks for clients that have returned.
const sweepInterval = 2 * time.Second

// Delete implements [controller.Provisioner]. It deletes a volume that [provisioner.Provision] has created.
func (p *provisioner) Delete(ctx context.Context, pv *corev1.PersistentVolume) error {
	if localpv.Client(pv) == "" {
		return &controller.IgnoredError{Reason: "nomad-kubelet deletes only the volumes that it has created"}
	}
	err := p.reclaim(ctx, pv)
	refusal, refused := errors.AsType[volumeapi.Refusal](err)
	switch {
	case !refused:
		return err
	case pv.DeletionTimestamp != nil:
		p.Log.Info("volume kept without its PersistentVolume", "volume", pv.Name, "reason", refusal)
		return nil
	}
	return fmt.Errorf("the data stays, because %w. To use it, restore its claim, and run: kubectl nomad volume adopt -A. "+
		"To remove only this object, run: kubectl delete pv %s", refusal, pv.Name)
}

// reclaim deletes the data of a PersistentVolume now, or when its client returns.
func (p *provisioner) reclaim(ctx context.Context, pv *corev1.PersistentVolume) (err error) {
	client := localpv.Client(pv)
	v := abandoned.Volume{Client: client, Name: pv.Spec.CSI.VolumeHandle, Sized: volumesize.Enforced(&pv.Spec) > 0}
	if v.Proof, err = p.Copies.Proof(ctx, pv); err != nil {
		return err
	}
	// The Nomad of another installation may well know the client.
	if p.Abandoned != nil && p.owns(pv) {
		if gone, err := p.Abandoned.AddIfGone(ctx, v); err != nil {
			return fmt.Errorf("check whether Nomad client %s is gone: %w", client, err)
		} else if gone {
			p.Log.Info("volume abandoned, because its client is gone", "volume", pv.Name, "client", client)
			return nil
		}
	}
	return p.deleteData(ctx, v)
}

// owns reports whether the affinity of a volume names one of our Nodes.
func (o Options) owns(pv *corev1.PersistentVolume) bool {
	if a := pv.Spec.NodeAffinity; a != nil && a.Required != nil {
		for _, term := range a.Required.NodeSelectorTerms {
			for _, e := range term.MatchExpressions {
				if slices.ContainsFunc(o.Nodes, func(n Node) bool { return slices.Contains(e.Values, n.Name) }) {
					return true
				}
			}
		}
	}
	return false
}

func (o Options) deleteData(ctx context.Context, v abandoned.Volume) error {
	remove := o.Agents.DeleteVolume
	if v.Sized {
		a, err := o.sized()
		if err != nil {
			return err
		}
		remove = a.DeleteSizedVolume
	}
	unchecked := func() error { return remove(ctx, v.Client, v.Name) }
	if err := o.Copies.Erase(ctx, localpv.Place{Client: v.Client, Volume: v.Name}, v.Proof, unchecked); err != nil {
		return fmt.Errorf("delete the volume on Nomad client %s: %w", v.Client, err)
	}
	o.Log.Info("volume deleted", "volume", v.Name, "client", v.Client)
	return nil
}

// sweepAbandoned deletes the data of abandoned volumes when their client returns, until ctx ends.
func sweepAbandoned(ctx context.Context, o Options) {
	for delay := sweepInterval; timeutil.Sleep(ctx, delay); {
		if err := o.Abandoned.Sweep(ctx, o.deleteAbandoned); err == nil || ctx.Err() != nil {
			delay = sweepInterval
		} else {
			o.Log.Warn("deleting the volumes of returned clients failed, retrying", "error", err)
			delay = min(2*delay, maxRetryDelay)
		}
	}
}

// deleteAbandoned spares data that has a PersistentVolume again, for example after a restore of etcd.
func (o Options) deleteAbandoned(ctx context.Context, v abandoned.Volume) error {
	all, err := o.Kube.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil || slices.ContainsFunc(all.Items, func(pv corev1.PersistentVolume) bool {
		return localpv.Client(&pv) != "" && pv.Spec.CSI.VolumeHandle == v.Name &&
			(pv.Status.Phase != corev1.VolumeReleased ||
				pv.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete)
	}) {
		return err
	}
	err = o.deleteData(ctx, v)
	if refusal, refused := errors.AsType[volumeapi.Refusal](err); refused {
		o.Log.Info("volume kept without its PersistentVolume", "volume", v.Name, "reason", refusal)
		return nil
	}
	return err
}
