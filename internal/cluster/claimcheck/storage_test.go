package claimcheck

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func TestSiteOfAnUnboundClaim(t *testing.T) {
	for provisioner, usable := range map[string]bool{
		"east." + translate.CSIDriverHostVolume: true, translate.CSIDriverHostVolume: false, translate.CSIDriverNomad: true,
	} {
		s := Storage{Claim: &corev1.PersistentVolumeClaim{}, Class: &storagev1.StorageClass{Provisioner: provisioner}}
		if err := s.Judge("east").OtherSite; (err == nil) != usable {
			t.Errorf("%s: got %v", provisioner, err)
		}
	}
}
