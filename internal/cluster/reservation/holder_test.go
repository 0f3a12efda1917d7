package reservation

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// The PersistentVolume alone can make a volume read-only, and then two VMs may have it.
func TestVMsShareReadOnlyNFS(t *testing.T) {
	for _, readOnly := range []bool{true, false} {
		pv := &corev1.PersistentVolumeSpec{ClaimRef: &corev1.ObjectReference{UID: "claim"}}
		pv.NFS = &corev1.NFSVolumeSource{Server: "server", Path: "/images", ReadOnly: readOnly}
		claims := map[string]translate.Claim{
			"data": {AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteMany}, Volume: pv},
		}
		vm := func(uid types.UID) Holder {
			pod := &corev1.Pod{}
			pod.UID, pod.Spec.Volumes = uid, []corev1.Volume{{VolumeSource: corev1.VolumeSource{
				PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"},
			}}}
			h, _ := OfPod(pod, true, claims)
			return h
		}
		if v := loaded(vm("first")).Check(vm("second")); v.Wait == readOnly {
			t.Errorf("with readOnly %v, the second VM gets %+v", readOnly, v)
		}
	}
}
