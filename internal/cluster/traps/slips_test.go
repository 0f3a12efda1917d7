package traps

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// Only the cache of bound pods has their mounts.
func TestUnusedClaimOfABoundVM(t *testing.T) {
	f := Finder{Config: &config.Config{}}
	f.Config.Complete()
	for node, want := range map[string]int{"": 0, "nomad": 1} {
		found := slipsOf("Pod", f.vmClasses(), &corev1.Pod{Spec: corev1.PodSpec{
			NodeName: node, RuntimeClassName: new("nomad-vm"),
			Volumes: []corev1.Volume{{Name: "root", VolumeSource: corev1.VolumeSource{
				PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "c"},
			}}},
		}})
		if len(found) != want || want > 0 && found[0].Reason != UnusedClaim {
			t.Errorf("node %q: got %+v", node, found)
		}
	}
}
