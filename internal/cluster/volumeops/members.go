package volumeops

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmsnapshot"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// members returns the claims of a root claim's snapshot, in the order of its sources.
func (s vmOrders) members(
	ctx context.Context, root *corev1.PersistentVolumeClaim, name string,
) (all []*corev1.PersistentVolumeClaim, _ error) {
	get := func(source string) (*corev1.PersistentVolumeClaim, error) {
		return s.getClaim(ctx, types.NamespacedName{Namespace: root.Namespace, Name: vmsnapshot.ClaimName(source, name)})
	}
	first, err := get(root.Name)
	if err != nil {
		return nil, err
	}
	of, ok := vmsnapshot.Of(first)
	if !ok || of.Sources[0] != root.Name || !vmsnapshot.Copies(first, root) {
		return nil, fmt.Errorf("claim %s is no snapshot of the VM with claim %s", first.Name, root.Name)
	}
	for i, source := range of.Sources {
		claim := first
		if i > 0 {
			if claim, err = get(source); err != nil {
				return nil, err
			}
		}
		if other, ok := vmsnapshot.Of(claim); !ok || !other.Equal(of) {
			return nil, fmt.Errorf("claim %s belongs to another snapshot: use another name", claim.Name)
		} else if claim.DeletionTimestamp != nil {
			return nil, fmt.Errorf("claim %s is deleted", claim.Name)
		}
		all = append(all, claim)
	}
	return all, nil
}

func isUnbound(claim *corev1.PersistentVolumeClaim) bool { return claim.Spec.VolumeName == "" }

// checkSource returns an error if the dataSource of a claim has meant an earlier claim of that name.
func checkSource(claim *corev1.PersistentVolumeClaim, source *volume) error {
	if !vmsnapshot.Copies(claim, source.claim) {
		return fmt.Errorf("claim %s is a copy of an earlier claim %s, which is deleted", claim.Name, source.claim.Name)
	}
	return nil
}

func (s vmOrders) commonClient(volumes []*volume) (string, error) {
	first := volumes[0]
	for _, v := range volumes {
		if v.client() != first.client() {
			return "", fmt.Errorf("claims %s and %s are on different clients: move them with kubectl nomad volume move --to",
				first.claim.Name, v.claim.Name)
		}
	}
	return first.client(), nil
}

func (s vmOrders) duplicate(ctx context.Context, client string, o volumeapi.Order) (err error) {
	if _, o.Reserve, err = s.room(ctx, client); err == nil {
		_, err = s.ask(ctx, client, o)
	}
	return err
}
