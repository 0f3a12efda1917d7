package pods

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/stats"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Claims returns the bound claims of a pod, for their metrics.
func (c *Controller) Claims(pod *corev1.Pod) (all []stats.Claim) {
	bound := c.objects.Claims(pod)
	for _, v := range pod.Spec.Volumes {
		name := translate.ClaimName(pod, &v)
		if volume := bound[name].Volume; volume != nil {
			all = append(all, stats.Claim{
				Name: name, Volume: v.Name, Size: volume.Capacity.Storage().Value(), Dirs: c.claimDirs(pod, volume),
			})
		}
	}
	return all
}
