package projection

import (
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmaddress"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlan"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// setStorage stores x if x is a PersistentVolumeClaim, a PersistentVolume or a CSIDriver. Otherwise it clears these
// fields. It reports whether the change affects pods.
func (obj *object) setStorage(x any) (changed bool) {
	c, _ := x.(*corev1.PersistentVolumeClaim)
	v, _ := x.(*corev1.PersistentVolume)
	if c != nil && obj.claim != nil {
		changed = !equality.Semantic.DeepEqual(c.Spec, obj.claim.Spec) || c.Status.Phase != obj.claim.Status.Phase ||
			c.UID != obj.claim.UID || (c.DeletionTimestamp == nil) != (obj.claim.DeletionTimestamp == nil)
	} else {
		changed = c != obj.claim
	}
	if v != nil && obj.volume != nil {
		changed = changed || !equality.Semantic.DeepEqual(v.Spec, obj.volume.Spec) ||
			v.Annotations[localpv.Moving] != obj.volume.Annotations[localpv.Moving] ||
			vmaddress.Of(v) != vmaddress.Of(obj.volume) || vmlan.StationOf(v.Labels) != vmlan.StationOf(obj.volume.Labels)
	} else {
		changed = changed || v != obj.volume
	}
	d, _ := x.(*storagev1.CSIDriver)
	changed = changed || d != obj.driver
	obj.claim, obj.volume, obj.driver = c, v, d
	return changed
}

// Claims returns a pod's existing claims, with their PersistentVolumes. The key is the claim's name. The caller must
// fill in the Paths field of each claim.
func (o *Objects) Claims(pod *corev1.Pod) map[string]translate.Claim {
	out := map[string]translate.Claim{}
	o.mu.Lock()
	defer o.mu.Unlock()
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		name := translate.ClaimName(pod, v)
		if name == "" {
			continue
		}
		obj := o.watched[refOf(pod, claim, name)]
		if obj == nil || obj.claim == nil {
			continue
		}
		c := translate.Claim{AccessModes: obj.claim.Spec.AccessModes}
		var pv *corev1.PersistentVolume
		if obj := o.watched[refOf(pod, volume, obj.claim.Spec.VolumeName)]; obj != nil {
			pv = obj.volume
		}
		// A claim that is being deleted keeps its volume for the pods that already use it.
		kept := *obj.claim
		kept.DeletionTimestamp = nil
		if c.Pending = pendingReason(pod, v, obj.claim, pv); pendingReason(pod, v, &kept, pv) == "" {
			if c.Volume = &pv.Spec; pv.Annotations[localpv.Moving] != "" {
				c.Pending = "PVC is being moved to another Nomad client"
			}
		}
		if r, ok := driverOf(pod, pv); ok && o.watched[r] != nil && o.watched[r].driver != nil {
			c.Driver = &o.watched[r].driver.Spec
		}
		out[name] = c
	}
	return out
}

// Volume returns the PersistentVolume that is bound to a claim of a pod, or nil. The caller must not change it.
func (o *Objects) Volume(pod *corev1.Pod, claimName string) *corev1.PersistentVolume {
	o.mu.Lock()
	defer o.mu.Unlock()
	c := o.watched[refOf(pod, claim, claimName)]
	if c == nil || c.claim == nil {
		return nil
	}
	v := o.watched[refOf(pod, volume, c.claim.Spec.VolumeName)]
	if v == nil || v.volume == nil || v.volume.Spec.ClaimRef == nil || v.volume.Spec.ClaimRef.UID != c.claim.UID {
		return nil
	}
	return v.volume
}

// pendingReason returns why a claim cannot be used yet, or "". The messages are the kubelet's
// (pkg/kubelet/volumemanager/populator/desired_state_of_world_populator.go).
func pendingReason(pod *corev1.Pod, v *corev1.Volume, c *corev1.PersistentVolumeClaim,
	pv *corev1.PersistentVolume) string {
	switch {
	case v.Ephemeral != nil && !metav1.IsControlledBy(c, pod):
		return "PVC is not owned by pod"
	case c.DeletionTimestamp != nil:
		return "PVC is being deleted"
	case c.Status.Phase != corev1.ClaimBound || c.Spec.VolumeName == "":
		return "PVC is not bound"
	case pv == nil:
		return "persistentvolume \"" + c.Spec.VolumeName + "\" not found"
	case pv.Spec.ClaimRef == nil || pv.Spec.ClaimRef.UID != c.UID:
		return "PV " + pv.Name + " is bound to another claim"
	}
	return ""
}
