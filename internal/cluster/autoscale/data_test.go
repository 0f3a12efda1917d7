package autoscale

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func TestHostVolumeKeepsOnlyClientsOfItsSite(t *testing.T) {
	pv := &corev1.PersistentVolume{}
	pv.Labels = site.Name("east").Labels()
	pv.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: translate.CSIDriverHostVolume, VolumeHandle: "data"}
	for name, want := range map[site.Name]int{"east": 1, "west": 0, "": 0} {
		if got := IndexData(name, []*corev1.PersistentVolume{pv}).On("c", slices.Values([]string{"data"})); len(got) != want {
			t.Errorf("site %q: got %d volumes, want %d", name, len(got), want)
		}
	}
}

// Two releases can use the same Nomad.
func TestLocalVolumeOfAnotherSiteKeepsItsClient(t *testing.T) {
	pv := &corev1.PersistentVolume{}
	pv.Spec.CSI = &corev1.CSIPersistentVolumeSource{
		Driver: translate.CSIDriverHostVolume, VolumeAttributes: map[string]string{translate.AttributeClient: "c"},
	}
	if got := IndexData("east", []*corev1.PersistentVolume{pv}).On("c", slices.Values([]string{})); len(got) != 1 {
		t.Errorf("got %d volumes, want 1", len(got))
	}
}
