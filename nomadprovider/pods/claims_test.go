package pods

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// createWithClaim creates a pod that mounts claim "data".
func (r *fixture) createWithClaim(name string, vm, readOnly bool) *corev1.Pod {
	return r.pod(func(p *corev1.Pod) {
		p.Name, p.UID = name, types.UID(name)
		if class := "nomad-vm"; vm {
			p.Spec.RuntimeClassName = &class
		}
		p.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data", ReadOnly: readOnly},
		}}}
		p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data", SubPath: "x"}}
	})
}

// The status of a pod says that it waits for its claim. The pod is requeued when a client has the claim's host volume.
func TestClaimIsAwaited(t *testing.T) {
	r := newFixture(t)
	r.volumes = map[string][]string{}
	r.restart()
	node := r.pods.nodes["n"].(testNode)
	node.profile.Runtimes = map[string]translate.Runtime{"nomad-vm": {Driver: translate.DriverQemu}}
	r.pods.nodes["n"] = node
	pod := r.createWithClaim("p", true, false) // a VM, because its job contains the path of its disk on the client
	step := func() {
		t.Helper()
		r.waitForObjects(pod)
		if _, err := r.starter.start(ctx, r.unregistered(r.read(pod))); err != nil {
			t.Fatal(err)
		}
	}
	step()
	r.wantEvent(`Warning FailedMount persistentvolumeclaim "data" not found`)
	if w := r.read(pod).Status.ContainerStatuses[0].State.Waiting; w.Reason != pass.ReasonCreating ||
		!strings.Contains(w.Message, "not found") {
		t.Errorf("%+v", w)
	}
	pv := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv"}}
	pv.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: "host-volume.nomad-kubelet.io", VolumeHandle: "pv"}
	pv.Spec.Capacity = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
	pv.Spec.ClaimRef = &corev1.ObjectReference{UID: "c"}
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "ns", UID: "c"}}
	claim.Spec.VolumeName, claim.Status.Phase = "pv", corev1.ClaimBound
	if _, err := r.kube.CoreV1().PersistentVolumes().Create(ctx, pv, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := r.kube.CoreV1().PersistentVolumeClaims("ns").Create(ctx, claim, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	r.waitUntil("claim and volume are read", func() bool {
		return r.objects.Watch(r.deliverer.runCtx, pod) && r.objects.Claims(pod)["data"].Volume != nil
	})
	step()
	r.wantEvent("Warning FailedMount no Nomad client of virtual node n has the host volume")
	for r.queue.Len() > 0 {
		r.nextQueued("earlier changes")
	}
	r.volumes["pv"] = []string{"/opt/nomad/1"}
	r.RequeueWaiting()
	if n := r.queue.Len(); n != 1 {
		t.Errorf("%d pods are requeued", n)
	}
	r.nomad.take()
	step()
	if got := strings.Join(r.nomad.take(), "\n"); !strings.Contains(got, "PUT jobs") {
		t.Errorf("the pod was not registered: %s", got)
	}
}
