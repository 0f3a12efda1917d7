package claimcheck

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

func TestLargestClaim(t *testing.T) {
	for size, works := range map[string]bool{"1": true, "1Pi": true, "1025Ti": false, "1e30": false} {
		var claim corev1.PersistentVolumeClaimSpec
		claim.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(size)}
		if err := Provisionable(&claim); (err == nil) != works {
			t.Errorf("%s: got %v", size, err)
		}
		claim.DataSource = &corev1.TypedLocalObjectReference{Kind: "PersistentVolumeClaim", Name: "old"}
		if err := Provisionable(&claim); err != nil {
			t.Errorf("a copy of %s: got %v", size, err)
		}
	}
}
