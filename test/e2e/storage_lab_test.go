package e2e

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/storagelab"
)

// storageLab is nil until a test needs it.
var storageLab *storagelab.Lab

var startStorageLab = sync.OnceValue(func() (err error) {
	storageLab, err = storagelab.Start(context.Background(), storageCluster.Cluster, binDir())
	return err
})

// lab returns the storage server of the cluster. The first call starts it.
func (storage) lab(t *testing.T) *storagelab.Lab {
	t.Helper()
	need.File(t, "/dev/fuse")
	must(t, startStorageLab())
	return storageLab
}

// startLab adds a storage server to a test's own cluster, whose configuration needs [storagelab.Allow].
func (h *testCluster) startLab(t *testing.T) *storagelab.Lab {
	t.Helper()
	need.File(t, "/dev/fuse")
	lab, err := storagelab.Start(t.Context(), h.Cluster, binDir())
	must(t, err)
	t.Cleanup(func() { must(t, lab.Close()) })
	return lab
}

type claimOption = func(*corev1.PersistentVolumeClaim)

func ofClass(name string) claimOption {
	return func(c *corev1.PersistentVolumeClaim) { c.Spec.StorageClassName = &name }
}

// sharedClaim is [testCluster.sharedClaim] in the storage cluster.
func sharedClaim(t *testing.T, ns, name string, mode corev1.PersistentVolumeAccessMode, opts ...claimOption) string {
	t.Helper()
	return storageCluster.sharedClaim(t, ns, name, mode, opts...)
}

// sharedClaim creates a claim on the storage server, and waits until it is bound.
func (h *testCluster) sharedClaim(
	t *testing.T, ns, name string, mode corev1.PersistentVolumeAccessMode, opts ...claimOption,
) (handle string) {
	t.Helper()
	claims, c := h.kube.CoreV1().PersistentVolumeClaims(ns), newClaim(name, "1Gi")
	c.Spec.AccessModes[0], c.Spec.StorageClassName = mode, new(storagelab.Class)
	for _, change := range opts {
		change(c)
	}
	_, err := claims.Create(t.Context(), c, metav1.CreateOptions{})
	must(t, err)
	eventually(t, 30*time.Second, "claim "+name+" is bound", func() (err error) {
		if c, err = claims.Get(t.Context(), name, metav1.GetOptions{}); err == nil && c.Status.Phase != corev1.ClaimBound {
			return fmt.Errorf("it is %s", c.Status.Phase)
		}
		return err
	})
	return c.Spec.VolumeName
}
