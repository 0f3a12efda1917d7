package vm

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmaddress"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmboot"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlan"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmorder"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmupload"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// awaitingUpload returns the VM of an interrupted command with the same file, or nil.
func awaitingUpload(all inventory, set *appsv1.StatefulSet) *machine {
	image := set.Spec.Template.Spec.Containers[0].Image
	for _, m := range all.machines() {
		if m.name == set.Name && m.set != nil && m.on() && vmupload.Is(image) && m.container().Image == image &&
			(m.pod == nil || m.pod.Status.Phase == corev1.PodPending) {
			return m
		}
	}
	return nil
}

// again is a create for a VM that waits for its upload. That may also be one whose pod has just been replaced, and
// which has a disk. So nothing is deleted, and only the disk's size can change.
type again struct {
	*create
	*session
	vm *machine
}

// check returns an error if the flags ask for another VM. Annotations that no flag sets may differ.
func (a again) check(ctx context.Context, wanted *appsv1.StatefulSet) error {
	has, wants := &a.vm.template, &wanted.Spec.Template
	annotation := func(name string) bool { return has.Annotations[name] != wants.Annotations[name] }
	request := func(name corev1.ResourceName) bool {
		return !has.Spec.Containers[0].Resources.Requests[name].Equal(wants.Spec.Containers[0].Resources.Requests[name])
	}
	otherUserData, err := a.hasOtherUserData(ctx)
	if err != nil {
		return err
	}
	claim, firmware := a.claim(), has.Annotations[translate.AnnotationVMFirmware]
	var flags []string
	for flag, differs := range map[string]bool{
		"--cpus": request(corev1.ResourceCPU), "--memory": request(corev1.ResourceMemory),
		"--disk":    a.diskGiven && a.disk.Cmp(*claim.Resources.Requests.Storage()) < 0,
		"--ssh-key": annotation(translate.AnnotationVMSSHKeys), "--user-data": otherUserData,
		"--lan": annotation(vmlan.Name), "--mac": annotation(vmlan.MAC), "--keep-address": annotation(vmaddress.Key),
		"--screen":        a.screen && annotation(translate.AnnotationVMScreen),
		"--uefi":          a.uefi && firmware == "" || !a.uefi && firmware == vmboot.UEFI,
		"--storage-class": ptr.Deref(claim.StorageClassName, "") != a.class,
		"--site":          a.site != "" && !ptr.Equal(has.Spec.RuntimeClassName, wants.Spec.RuntimeClassName),
	} {
		if differs {
			flags = append(flags, flag)
		}
	}
	if slices.Sort(flags); len(flags) > 0 {
		return fmt.Errorf("%s: VM %s exists with other settings, and waits for its disk: use the same flags as before, "+
			"or first run %s", strings.Join(flags, ", "), a.name, a.hint("delete", a.name))
	}
	return nil
}

// claim returns the root disk's claim, or the template for it.
func (a again) claim() corev1.PersistentVolumeClaimSpec {
	if root := a.vm.root(); root != nil {
		return root.Spec
	}
	for _, t := range a.vm.set.Spec.VolumeClaimTemplates {
		if t.Name == a.vm.template.Annotations[translate.AnnotationVMRootVolume] {
			return t.Spec
		}
	}
	return corev1.PersistentVolumeClaimSpec{}
}

func (a again) hasOtherUserData(ctx context.Context) (bool, error) {
	if has := a.vm.template.Annotations[translate.AnnotationVMUserDataFrom] == userDataVolume; !has || a.userData == nil {
		return has || a.userData != nil, nil
	}
	secret, err := a.kube.CoreV1().Secrets(a.namespace).Get(ctx, userDataSecret(a.name), metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return true, nil
	} else if err != nil {
		return false, err
	}
	return !bytes.Equal(secret.Data[userDataVolume], a.userData), nil
}

// grow gives the claim the size of --disk. It then replaces the pod, whose client already waits for a smaller disk.
func (a again) grow(ctx context.Context, st *start) error {
	if claim := a.claim(); a.disk.Cmp(*claim.Resources.Requests.Storage()) <= 0 || len(a.vm.disks) == 0 {
		return nil
	}
	claims, name := a.kube.CoreV1().PersistentVolumeClaims(a.namespace), a.vm.disks[0].claimName
	if err := st.until(ctx, func() (bool, error) {
		claim, err := claims.Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return false, err
		}
		switch st.follow(ctx, claim, false); {
		case vmorder.Of(claim).Open(): // the new pod would cut another upload off
			return false, fail(a.awaitTurn(ctx, a.name, claim, vmorder.Of(claim)))
		case claim.Status.Phase != corev1.ClaimBound: // Kubernetes lets only a bound claim grow
			return false, nil
		case a.disk.Cmp(*claim.Spec.Resources.Requests.Storage()) > 0:
			patch := fmt.Appendf(nil, `{"metadata": {"uid": %q}, "spec": {"resources": {"requests": {"storage": %q}}}}`,
				claim.UID, a.disk.String())
			_, err = claims.Patch(ctx, name, types.MergePatchType, patch, metav1.PatchOptions{})
			return false, fail(err)
		}
		// The capacity itself waits for a guest.
		return a.disk.Cmp(*claim.Status.Capacity.Storage()) <= 0 || slices.ContainsFunc(claim.Status.Conditions,
			func(c corev1.PersistentVolumeClaimCondition) bool {
				return c.Type == corev1.PersistentVolumeClaimFileSystemResizePending
			}), nil
	}); err != nil {
		return err
	}
	a.show.note("Claim %s has grown to %s.", name, a.disk.String())
	pod, err := a.currentPod(ctx, a.vm)
	if err != nil || pod == nil || pod.Status.Phase != corev1.PodPending {
		return err
	}
	st.old = pod.UID
	onlyThis := metav1.NewPreconditionDeleteOptions(string(pod.UID))
	return unlessGone(a.kube.CoreV1().Pods(a.namespace).Delete(ctx, pod.Name, *onlyThis))
}
