// Package podaddress is nomad-kubelet's part of an address that a VM keeps. It asks netbridge's controller for the
// address, and says which allocation has reserved it. Both are notes on the root volume; see package vmaddress.
package podaddress

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmaddress"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Claim returns the name of the claim whose address a VM asks for, or "".
func Claim(vm *corev1.Pod) string {
	for _, v := range vm.Spec.Volumes {
		if vm.Annotations[vmaddress.Key] == vmaddress.Keep && vm.Annotations[translate.AnnotationVMRootVolume] == v.Name {
			return translate.ClaimName(vm, &v)
		}
	}
	return ""
}

// Ask asks for the address of a volume, unless that has happened. It returns why the volume has none yet, or "".
func Ask(ctx context.Context, kube kubernetes.Interface, pv *corev1.PersistentVolume) (pending string, err error) {
	state := vmaddress.Of(pv)
	if state.Address.IsValid() {
		return "", nil
	}
	if state.Label != vmaddress.Keep {
		// The annotations of an address that an operator has released may still be there.
		err = patch(ctx, kube, pv, types.MergePatchType,
			`{"metadata": {"resourceVersion": %q, "labels": {%q: %q}, "annotations": {%q: null, %q: null}}}`,
			pv.ResourceVersion, vmaddress.Key, vmaddress.Keep, vmaddress.Assigned, vmaddress.UsedBy)
	}
	return "the VM has no address to keep: " + cmp.Or(state.Refused,
		"netbridge's controller has not answered yet. If this lasts, upgrade or start it, and read its log"), err
}

// Route sends the packets for the address of a volume to the allocation that has reserved both.
func Route(
	ctx context.Context, kube kubernetes.Interface, pv *corev1.PersistentVolume, address netip.Addr, to vmaddress.User,
) error {
	if vmaddress.Of(pv).User == to {
		return nil
	}
	path := func(key string) string { return "/metadata/annotations/" + strings.ReplaceAll(key, "/", "~1") }
	return patch(ctx, kube, pv, types.JSONPatchType,
		`[{"op": "test", "path": %q, "value": %q}, {"op": "add", "path": %q, "value": %q}]`,
		path(vmaddress.Assigned), address, path(vmaddress.UsedBy), to)
}

// Describe adds the address to what the agent gets for a VM, which may be nil.
func Describe(vm *translate.VM, address netip.Addr) {
	if vm == nil || vm.Guest == nil || !address.IsValid() {
		return
	}
	vm.Guest.Address = address
	if root := vm.Machine.Root; root != nil && root.Suspend != nil {
		root.Suspend.DHCP = vm.Guest.MAC + " " + netip.PrefixFrom(address, vmaddress.Bits).String()
	}
}

func patch(
	ctx context.Context, kube kubernetes.Interface, pv *corev1.PersistentVolume, kind types.PatchType, format string,
	args ...any,
) error {
	body := fmt.Appendf(nil, format, args...)
	if _, err := kube.CoreV1().PersistentVolumes().Patch(ctx, pv.Name, kind, body, metav1.PatchOptions{}); err != nil {
		return fmt.Errorf("note the VM's address in PersistentVolume %s: %w", pv.Name, err)
	}
	return nil
}
