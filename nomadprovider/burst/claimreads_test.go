package burst

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilcache "k8s.io/apimachinery/pkg/util/cache"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/cache"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fairqueue"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// watching returns a controller with complete caches, and without workers.
func watching(t *testing.T, kube *fake.Clientset) *controller {
	node := Node{VirtualNode: config.VirtualNode{Name: "nomad", Burst: &config.Burst{}}}
	c := &controller{Options: Options{Kube: kube, Nodes: []Node{node}}, claims: utilcache.NewExpiring()}
	c.podQueue = newQueue("burst", fairqueue.NamespaceOfKey)
	c.workloadQueue = newQueue("home", c.workloadNamespace)
	t.Cleanup(c.podQueue.ShutDown)
	t.Cleanup(c.workloadQueue.ShutDown)
	all := c.watchCluster()
	c.Caches.Start(t.Context().Done())
	for _, inf := range all {
		cache.WaitForCacheSync(t.Context().Done(), inf.HasSynced)
	}
	return c
}

// claimUser returns a pod whose volumes all name the claim "data".
func claimUser(volumes int) *corev1.Pod {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "p", UID: "u"}}
	for i := range volumes {
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: fmt.Sprint("v", i), VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"},
		}})
	}
	return pod
}

// One worker moves the pods of all namespaces back, and looks at a workload after each change of one of its pods.
func TestUnboundClaimsCostNoRequestsPerPass(t *testing.T) {
	const volumes, passes = 100, 10
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "data"}}
	claim.Spec.StorageClassName = new("waits")
	kube := fake.NewClientset(claim,
		&storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "waits"}, Provisioner: "example.org/path"})
	c := watching(t, kube)
	for range passes {
		if follows, err := c.claimsFollow(t.Context(), claimUser(volumes)); follows || err != nil {
			t.Fatalf("got %t, %v", follows, err)
		}
	}
	reads := 0
	for _, a := range kube.Actions() {
		if a.GetVerb() == "get" {
			reads++
		}
	}
	if reads > 2 {
		t.Errorf("%d passes for one pod with one claim in %d volumes cost %d requests", passes, volumes, reads)
	}
}

// A claim on NFS was replaced by a local one of the same name, and the watch of claims is late.
func TestStaleClaimAllowsNoEviction(t *testing.T) {
	nfs := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "nfs"}}
	nfs.Spec.NFS = &corev1.NFSVolumeSource{Server: "nas", Path: "/a"}
	local := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "local"}}
	local.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: translate.CSIDriverHostVolume, VolumeHandle: "h"}
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "data", UID: "old"}}
	claim.Spec.VolumeName, claim.Spec.AccessModes = "nfs", []corev1.PersistentVolumeAccessMode{corev1.ReadWriteMany}
	kube := fake.NewClientset(claim, nfs, local)
	kube.PrependWatchReactor("persistentvolumeclaims", clienttesting.DefaultWatchReactor(watch.NewFake(), nil))
	c := watching(t, kube)

	claim.UID, claim.Spec.VolumeName, claim.Spec.AccessModes[0] = "new", "local", corev1.ReadWriteOnce
	if _, err := kube.CoreV1().PersistentVolumeClaims("ns").Update(t.Context(), claim, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	pod := claimUser(1)
	pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "StatefulSet", Controller: new(true)}}
	if evictable, err := c.evictable(t.Context(), pod); evictable || err != nil {
		t.Errorf("a pod whose claim exists only on Nomad is evictable: %t, %v", evictable, err)
	}
}
