// Package podmac keeps the MAC of a VM's card in a LAN with its root volume, so that no other VM takes it while this one
// is stopped. Package reservation keeps running VMs apart, also if a restore has given two volumes one MAC.
package podmac

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	coreinformers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/claimvolume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlan"
)

// Keeper gives MACs to volumes. Only the leader may have one.
type Keeper struct {
	kube    kubernetes.Interface
	volumes coreinformers.PersistentVolumeInformer
	site    site.Name
	// taking is held from the search for an owner until the volume has the MAC.
	taking sync.Mutex
}

// New returns a Keeper. The caller must start the informers. freed is called when a MAC may have become free.
func New(kube kubernetes.Interface, caches informers.SharedInformerFactory, own site.Name, freed func()) *Keeper {
	k := &Keeper{kube: kube, volumes: caches.Core().V1().PersistentVolumes(), site: own}
	_, _ = k.volumes.Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{ // fails only if the informer has stopped
		UpdateFunc: func(old, x any) {
			if had := k.kept(old.(*corev1.PersistentVolume)); had.MAC != "" && had != k.kept(x.(*corev1.PersistentVolume)) {
				freed()
			}
		},
		DeleteFunc: func(x any) {
			if pv, known := x.(*corev1.PersistentVolume); !known || k.kept(pv).MAC != "" {
				freed()
			}
		},
	})
	return k
}

// kept returns the station that a volume keeps from the other VMs of this site.
func (k *Keeper) kept(pv *corev1.PersistentVolume) vmlan.Station {
	// The end of a deleted volume can wait for a client that is down. Each site has its own names for LANs, but a shared
	// volume does not say where its VM runs.
	if localpv.Doomed(pv) || claimvolume.Of(&pv.Spec).OnClient() && site.Of(pv.Labels) != k.site {
		return vmlan.Station{}
	}
	return vmlan.StationOf(pv.Labels)
}

// Take makes the root volume of a VM keep the MAC of its card, and no other. If another volume has that MAC, nothing
// changes, and Take returns why. That text is for the users of the VM's namespace.
func (k *Keeper) Take(ctx context.Context, root *corev1.PersistentVolume, card reservation.Card) (refusal string, _ error) {
	if card.MAC == "" || vmlan.StationOf(root.Labels) == card.Station {
		return "", Note(ctx, k.kube, root, card.Station)
	}
	selector := labels.SelectorFromSet(labels.Set{vmlan.MAC: card.Labels()[vmlan.MAC]})
	// The cache spares a waiting VM the request. It can lack the latest owner.
	cached, _ := k.volumes.Lister().List(selector) // a lister does not fail
	for _, pv := range cached {
		if refusal = k.refusal(root, card, pv); refusal != "" {
			return refusal, nil
		}
	}
	k.taking.Lock()
	defer k.taking.Unlock()
	current, err := k.kube.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{LabelSelector: selector.String()})
	if err != nil {
		return "", fmt.Errorf("list the PersistentVolumes with MAC %s: %w", card.MAC, err)
	}
	for _, pv := range current.Items {
		if refusal = k.refusal(root, card, &pv); refusal != "" {
			return refusal, nil
		}
	}
	return "", Note(ctx, k.kube, root, card.Station)
}

// refusal returns why a volume keeps the VM on root from its card, or "".
func (k *Keeper) refusal(root *corev1.PersistentVolume, card reservation.Card, other *corev1.PersistentVolume) string {
	// Two PersistentVolumes can name one disk, and the MAC follows from that.
	own, its := claimvolume.Of(&root.Spec), claimvolume.Of(&other.Spec)
	own.ReadOnly = its.ReadOnly
	if other.Name == root.Name || own == its {
		return ""
	} else if kept := k.kept(other); kept.MAC != card.MAC || !slices.Contains(card.LANs, kept.LAN) {
		return ""
	}
	taken := fmt.Sprintf("MAC %s in LAN %s belongs to ", card.MAC, card.LAN)
	if claim := other.Spec.ClaimRef; claim != nil && claim.Namespace == root.Spec.ClaimRef.Namespace {
		return taken + fmt.Sprintf("the VM of claim %s, also while that is stopped: set another MAC in annotation %s, "+
			"or delete that VM and its PersistentVolume %s", claim.Name, vmlan.MAC, other.Name)
	}
	return taken + fmt.Sprintf("a VM of another namespace, also while that is stopped: set another MAC in annotation %s, "+
		"or ask the operator to release it", vmlan.MAC)
}

// Note makes a volume keep a station, or none, whoever else has it. It is for a VM that runs with it already.
func Note(ctx context.Context, kube kubernetes.Interface, pv *corev1.PersistentVolume, s vmlan.Station) error {
	if vmlan.StationOf(pv.Labels) == s {
		return nil
	}
	change := map[string]any{vmlan.Name: nil, vmlan.MAC: nil}
	for key, value := range s.Labels() {
		change[key] = value
	}
	patch, _ := json.Marshal(map[string]any{"metadata": map[string]any{"labels": change}}) // has only strings
	_, err := kube.CoreV1().PersistentVolumes().Patch(ctx, pv.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	if err != nil {
		return fmt.Errorf("note the VM's MAC in PersistentVolume %s: %w", pv.Name, err)
	}
	return nil
}
