package projection

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/sharedvolume"
)

// driverOf returns the CSIDriver of a volume of the cluster. pv may be nil.
func driverOf(pod *corev1.Pod, pv *corev1.PersistentVolume) (r ref, ok bool) {
	if pv == nil || pv.Spec.CSI == nil || !sharedvolume.Is(&pv.Spec) {
		return r, false
	}
	return ref{csiDriver, pod.Spec.NodeName, "", pv.Spec.CSI.Driver}, true
}

// AddMountSecrets fills in the Secrets that CSI plugins need for a pod's volumes, and watches them like
// [Objects.Watch]. A volume whose Secret is not there becomes pending.
func (o *Objects) AddMountSecrets(ctx context.Context, pod *corev1.Pod, volumes []podmount.Volume) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for i, v := range volumes {
		if v.CSI == nil {
			continue
		}
		for _, s := range []*podmount.Secret{&v.CSI.StageSecret, &v.CSI.PublishSecret} {
			if s.Name == "" {
				continue
			}
			switch obj := o.mountSecret(ctx, pod, s); {
			case !obj.synced:
				volumes[i].Pending = fmt.Sprintf("node %s has not been able to read secret %s/%s",
					pod.Spec.NodeName, s.Namespace, s.Name)
			case obj.data == nil:
				volumes[i].Pending = fmt.Sprintf("secret %q not found in namespace %s", s.Name, s.Namespace)
			default:
				s.Data = map[string]string{}
				for key, value := range obj.data {
					s.Data[key] = string(value)
				}
			}
		}
	}
}

func (o *Objects) mountSecret(ctx context.Context, pod *corev1.Pod, s *podmount.Secret) *object {
	r := ref{secret, pod.Spec.NodeName, s.Namespace, s.Name}
	obj := o.watched[r]
	if obj == nil {
		obj = o.start(ctx, r)
	}
	if obj.users[pod.UID] = struct{}{}; !slices.Contains(o.mountSecrets[pod.UID], r) {
		o.mountSecrets[pod.UID] = append(o.mountSecrets[pod.UID], r)
	}
	return obj
}
