package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"
)

// The client keeps pods apart by itself. Here, the controller cannot: their volumes have different names, but are the
// same directory.
//
//test:lane e2e-heavy
func TestClaimLock(t *testing.T) {
	t.Parallel()
	ns, volumes := namespace(t, kube), kube.CoreV1().PersistentVolumes()
	createClaim(t, ns, newClaim("data", "16Mi"))
	first := await(t, kube, create(t, kube, ns, pod("first", idle, mountClaim("data"))), 2*time.Minute, "ready", ready)

	name, dir := volumeOf(t, ns, "data")
	alias := filepath.Join(filepath.Dir(dir), ns)
	must(t, errors.Join(os.Mkdir(alias, 0o700), unix.Mount(dir, alias, "", unix.MS_BIND, "")))
	t.Cleanup(func() { must(t, errors.Join(unix.Unmount(alias, unix.MNT_DETACH), os.Remove(alias))) })
	volume, err := volumes.Get(t.Context(), name, metav1.GetOptions{})
	must(t, err)
	volume.ObjectMeta = metav1.ObjectMeta{Name: ns}
	volume.Spec.CSI.VolumeHandle, volume.Spec.AccessModes[0] = ns, corev1.ReadWriteOncePod
	volume.Spec.ClaimRef = &corev1.ObjectReference{Namespace: ns, Name: "twin"}
	volume.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	_, err = volumes.Create(t.Context(), volume, metav1.CreateOptions{})
	must(t, err)
	t.Cleanup(func() { _ = volumes.Delete(context.Background(), ns, metav1.DeleteOptions{}) })
	twin := newClaim("twin", "16Mi")
	twin.Spec.VolumeName, twin.Spec.AccessModes[0] = ns, corev1.ReadWriteOncePod
	createClaim(t, ns, twin)

	rival := create(t, kube, ns, pod("rival", idle, mountClaim("twin")))
	await(t, kube, rival, 2*time.Minute, "waiting", waits("CreateContainerError", "in use by pod "+ns+"/first, and is "+
		"ReadWriteOncePod. If that pod no longer exists, run: nomad job stop -namespace=default "+jobID(cluster, first)))
	remove(t, kube, rival, nil)
	awaitGone(t, kube, rival, time.Minute)

	vm := vmPod("vm", cpu("100m"), mountClaim("twin"))
	vm.Spec.TerminationGracePeriodSeconds = new(int64(1))
	vm = create(t, kube, ns, vm)
	awaitFailedMount(t, vm, 2*time.Minute, "in use by pod "+ns+"/first")
	remove(t, kube, first, nil)
	await(t, kube, vm, 2*time.Minute, "running", running("c"))

	second := create(t, kube, ns, pod("second", "test -f /data/disk.img", mountClaim("data")))
	await(t, kube, second, 2*time.Minute, "waiting", waits("CreateContainerError", "in use by pod "+ns+"/vm"))
	remove(t, kube, vm, new(int64(0)))
	await(t, kube, second, 2*time.Minute, "succeeded", phase(corev1.PodSucceeded))
}

// runWithoutClaimLock runs a container as a runtime without locks has. The result waits until a new agent has locked
// the container's claim.
func (h *testCluster) runWithoutClaimLock(t *testing.T, ns string) (awaitLock func()) {
	claim, err := h.kube.CoreV1().PersistentVolumeClaims(ns).Create(t.Context(), newClaim("data", "1Mi"),
		metav1.CreateOptions{})
	must(t, err)
	p := await(t, h.kube, create(t, h.kube, ns, pod("old", idle, mountClaim("data"))), 2*time.Minute, "ready", ready)
	dir := onClientMachine(t, `rm $(grep -ls $1 $2/*); ls -d "$3"/*/nomad-kubelet-volumes/*$4`,
		string(p.UID), string(claimlock.System), h.Dir(), string(claim.UID))
	vm := claimlock.Holder{VM: true, PID: os.Getpid(), Claims: []claimlock.Claim{{Dir: dir}}}
	release, err := claimlock.System.Acquire(vm)
	must(t, err)
	t.Cleanup(release)
	return func() {
		eventually(t, 2*time.Minute, "the claim is locked", func() error {
			if _, err := claimlock.System.Acquire(vm); !errors.Is(err, claimlock.ErrBusy) {
				return fmt.Errorf("got %v", err)
			}
			return nil
		})
	}
}
