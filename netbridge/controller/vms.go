package controller

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	nomadapi "github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmaddress"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/internal/nomadwatch"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/registry"
)

// mostVMAddresses is the limit of a pod network. It leaves room for the machines in the quota of its ConfigMaps.
const mostVMAddresses = 1000

// vmAssigner gives an address to each PersistentVolume that asks for one, and copies these volumes to the store.
type vmAssigner struct {
	registry *registry.Registry
	kube     kubernetes.Interface
	// nomad is nil unless the clients have their blocks in its metadata.
	nomad        *nomadapi.Client
	perNamespace int
	recorder     record.EventRecorder
	metrics      *metrics
	log          hclog.Logger

	// cluster is the result of [clusterMark], or 0 before the first pass.
	cluster uint64
}

// run has its own informer, so that the other tasks work with the role of an earlier release. The informer only
// starts the passes, which read from the API server: after a restore of etcd, a cache can stay wrong.
func (v *vmAssigner) run(ctx context.Context) {
	factory := informers.NewSharedInformerFactoryWithOptions(v.kube, 0, informers.WithTransform(removeUnused),
		informers.WithTweakListOptions(func(o *metav1.ListOptions) { o.LabelSelector = vmaddress.Key }))
	defer factory.Shutdown()
	changed := newTrigger()
	_ = changed.watch(factory.Core().V1().PersistentVolumes().Informer()) // fails only if the informer has stopped
	factory.Start(ctx.Done())
	factory.WaitForCacheSync(ctx.Done())
	logged, unused := "", false
	runLoop(ctx, changed, func(ctx context.Context) (time.Time, error) {
		limited, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		list, err := v.volumes(limited)
		if err == nil && (len(list) > 0 || !unused) {
			err = v.pass(limited, list)
			unused = err == nil && len(list) == 0
		}
		if err != nil && ctx.Err() == nil {
			v.metrics.errors.WithLabelValues(taskVMs).Inc()
			if logged != err.Error() {
				v.log.Warn("updating the addresses of VMs failed, retrying", "error", err)
			}
		}
		if logged = fmt.Sprint(err); unused {
			return time.Now().Add(time.Minute), err
		}
		return time.Now().Add(publishInterval), err
	})
}

func (v *vmAssigner) volumes(ctx context.Context) (all []*corev1.PersistentVolume, err error) {
	list, err := v.kube.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{LabelSelector: vmaddress.Key})
	if err != nil {
		return nil, fmt.Errorf("list PersistentVolumes: %w", err)
	}
	for i := range list.Items {
		all = append(all, &list.Items[i])
	}
	return all, nil
}

func (v *vmAssigner) pass(ctx context.Context, volumes []*corev1.PersistentVolume) (err error) {
	if v.cluster == 0 {
		if v.cluster, err = clusterMark(ctx, v.kube); err != nil {
			return err
		}
	}
	all, err := v.registry.VMAddresses(ctx, v.clientWith)
	if err != nil {
		return err
	}
	if err := v.release(ctx, all, volumes); err != nil {
		return err
	}
	// The volumes that have an address come first, because the store may have lost their records. Of two with the same
	// address, the later one is a copy.
	slices.SortFunc(volumes, func(a, b *corev1.PersistentVolume) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Name, b.Name))
	})
	var lacking []*corev1.PersistentVolume
	for _, pv := range volumes {
		state := vmaddress.Of(pv)
		if state.Label != vmaddress.Keep {
			continue
		}
		if kept, err := all.Put(ctx, state.Address, v.recordOf(pv, state.User)); err != nil {
			return err
		} else if !kept {
			lacking = append(lacking, pv)
		}
	}
	outdated := sync.OnceValues(func() (fabric.ID, error) { return v.outdatedMachine(ctx) })
	for _, pv := range lacking {
		err = errors.Join(err, v.assign(ctx, all, pv, outdated))
	}
	return errors.Join(err, all.Finish(ctx))
}

func (v *vmAssigner) clientWith(ctx context.Context, block netip.Prefix) (fabric.ID, error) {
	if v.nomad == nil {
		return "", nil
	}
	return nomadwatch.ClientWith(ctx, v.nomad, block, "")
}

func (v *vmAssigner) recordOf(pv *corev1.PersistentVolume, user vmaddress.User) vmaddress.Record {
	claim := cmp.Or(pv.Spec.ClaimRef, &corev1.ObjectReference{})
	return vmaddress.Record{Cluster: v.cluster, Volume: pv.Name, Namespace: claim.Namespace, User: user}
}

// release deletes this cluster's records whose volume is gone, or names another address. A volume without one may be
// about to get that of its record, unless another volume names it.
func (v *vmAssigner) release(ctx context.Context, all *registry.VMAddresses, volumes []*corev1.PersistentVolume) error {
	named, wanted, replaced := map[string]netip.Addr{}, map[netip.Addr]bool{}, map[netip.Addr]bool{}
	for _, pv := range volumes {
		switch state := vmaddress.Of(pv); state.Label {
		case vmaddress.Keep:
			named[pv.Name], wanted[state.Address] = state.Address, true
		case vmaddress.StandIn:
			replaced[state.Address] = true
		}
	}
	for a, r := range all.Records {
		current, exists := named[r.Volume]
		if r.Cluster != v.cluster || replaced[a] || current == a || exists && !current.IsValid() && !wanted[a] {
			continue
		}
		if err := all.Delete(ctx, a); err != nil {
			return err
		}
		v.log.Info("released the address of a VM", "address", a, "volume", r.Volume)
	}
	return nil
}

// assign writes the record of a new address, and then tells the volume. It continues an interrupted attempt.
func (v *vmAssigner) assign(ctx context.Context, all *registry.VMAddresses, pv *corev1.PersistentVolume,
	outdated func() (fabric.ID, error)) error {
	wanted, inNamespace := v.recordOf(pv, vmaddress.User{}), 0
	for a, r := range all.Records {
		if r.Volume == pv.Name && r.Cluster == v.cluster {
			if a != vmaddress.Of(pv).Address {
				return v.offer(ctx, pv, a)
			}
			if err := all.Delete(ctx, a); err != nil { // a machine has its block
				return err
			}
		} else if r.Namespace == wanted.Namespace && r.Cluster == v.cluster {
			inNamespace++
		}
	}
	refuse := func(format string, args ...any) error {
		return v.answer(ctx, pv, vmaddress.Refused, fmt.Sprintf(format, args...))
	}
	switch machine, err := outdated(); {
	case err != nil:
		return err
	case machine != "":
		return refuse("netbridge's agent on machine %s is of an earlier release, and would not route it: upgrade it", machine)
	case inNamespace >= v.perNamespace:
		return refuse("namespace %s has reached its limit of %d: delete the root volume of another VM, or raise "+
			"podNetwork.controller.vmAddressesPerNamespace", wanted.Namespace, v.perNamespace)
	case len(all.Records) >= mostVMAddresses:
		return refuse("the pod network has reached its limit of %d: delete the root volume of another VM", mostVMAddresses)
	}
	a, err := all.Add(ctx, wanted)
	if err != nil {
		return err
	} else if !a.IsValid() {
		return refuse("burstCIDR has no free block: delete the root volume of another VM, or remove a Nomad client")
	}
	return v.offer(ctx, pv, a)
}

// offer tells a volume its address. A request that was refused may have outlived its pod, so it is only deleted. A pod
// that still waits then asks again.
func (v *vmAssigner) offer(ctx context.Context, pv *corev1.PersistentVolume, a netip.Addr) error {
	if vmaddress.Of(pv).Refused != "" {
		return v.answer(ctx, pv, "", "")
	}
	return v.answer(ctx, pv, vmaddress.Assigned, a.String())
}

// answer sets one of the annotations of a volume, and deletes the others. Without a key, it also deletes the label.
func (v *vmAssigner) answer(ctx context.Context, pv *corev1.PersistentVolume, key, value string) error {
	former := pv.Annotations[vmaddress.Assigned]
	labels := map[string]any{}
	notes := map[string]any{vmaddress.Assigned: nil, vmaddress.Refused: nil, vmaddress.UsedBy: nil}
	switch {
	case key == "":
		labels[vmaddress.Key] = nil
	case pv.Annotations[key] == value && former == "":
		return nil
	default:
		notes[key] = value
	}
	patch, _ := json.Marshal(map[string]any{ // has only strings
		"metadata": map[string]any{"resourceVersion": pv.ResourceVersion, "labels": labels, "annotations": notes},
	})
	_, err := v.kube.CoreV1().PersistentVolumes().Patch(ctx, pv.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	switch {
	case apierrors.IsConflict(err), apierrors.IsNotFound(err): // that change starts another pass
	case err != nil:
		return fmt.Errorf("annotate PersistentVolume %s: %w", pv.Name, err)
	case former != "":
		v.recorder.Eventf(pv, corev1.EventTypeWarning, "AddressLost",
			"The volume cannot keep address %.64q: another volume or a machine has it, or burstCIDR lacks it", former)
	}
	return nil
}

// outdatedMachine returns a live machine that would have no route to a VM's address, or "".
func (v *vmAssigner) outdatedMachine(ctx context.Context) (fabric.ID, error) {
	list, listErr := v.registry.List(ctx, "")
	seen, err := v.registry.Records(ctx)
	for _, id := range slices.Sorted(maps.Keys(list.Nodes)) {
		if !list.Nodes[id].RoutesVMs && time.Since(seen[id].LastSeen) < silentAfter {
			return id, nil
		}
	}
	return "", cmp.Or(listErr, err)
}
