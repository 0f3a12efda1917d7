package hostvolumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/pvorigin"
)

// The node affinity of an older PersistentVolume names only the Node of its pool. So for nodePerClient, it is replaced.

// migrate replaces the volumes whose affinity lacks the Node of their client. It retries until ctx ends.
func migrate(ctx context.Context, o Options) {
	for delay := minRetryDelay; ; delay = min(2*delay, maxRetryDelay) {
		err := migrateAll(ctx, o)
		if err == nil || ctx.Err() != nil {
			return
		}
		o.Log.Warn("adding the Nodes of clients to volumes failed, retrying", "error", err)
		timeutil.Sleep(ctx, delay)
	}
}

func migrateAll(ctx context.Context, o Options) error {
	volumes := o.Kube.CoreV1().PersistentVolumes()
	list, err := volumes.List(ctx, metav1.ListOptions{LabelSelector: o.Site.Selector()})
	if err != nil {
		return err
	}
	var errs []error
	addTerm := func(pv *corev1.PersistentVolume) bool {
		if !needsClientTerm(pv, o.Nodes) {
			return false
		}
		required := pv.Spec.NodeAffinity.Required
		required.NodeSelectorTerms = append(required.NodeSelectorTerms, localpv.ClientTerm(localpv.Client(pv)))
		return true
	}
	for _, pv := range list.Items {
		if localpv.Interrupted(&pv) == "" && !needsClientTerm(&pv, o.Nodes) {
			continue
		}
		name := cmp.Or(localpv.Interrupted(&pv), pv.Name)
		if _, err := localpv.Replace(ctx, volumes, name, addTerm); err != nil {
			errs = append(errs, fmt.Errorf("volume %s: %w", name, err))
			continue
		}
		o.Log.Info("added the Node of its client to a volume", "volume", name)
	}
	return errors.Join(errs...)
}

// needsClientTerm reports whether a volume that we have created names one of our Nodes, but not its client.
func needsClientTerm(pv *corev1.PersistentVolume, nodes []Node) bool {
	client, affinity := localpv.Client(pv), pv.Spec.NodeAffinity
	// Kubernetes is about to release a restored copy. Its replacement would look like the original.
	restored := pv.Status.Phase == corev1.VolumePending && pv.Spec.ClaimRef != nil && !pvorigin.BoundHere(pv)
	doomed := (restored || pv.Status.Phase == corev1.VolumeReleased) &&
		pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete
	if client == "" || affinity == nil || affinity.Required == nil || pv.DeletionTimestamp != nil || doomed {
		return false
	}
	ours := false
	for _, term := range affinity.Required.NodeSelectorTerms {
		if reflect.DeepEqual(term, localpv.ClientTerm(client)) {
			return false
		}
		for _, e := range term.MatchExpressions {
			ours = ours || slices.ContainsFunc(nodes, func(n Node) bool { return slices.Contains(e.Values, n.Name) })
		}
	}
	return ours
}
