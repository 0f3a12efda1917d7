// Package claimcheck decides which PersistentVolumeClaims can get a volume on a Nomad client.
package claimcheck

import (
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumesize"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Class is the StorageClass of the Helm chart.
const Class = "nomad-host-volume"

// OurDriver reports whether a CSI driver or provisioner is one of ours.
func OurDriver(name string) bool {
	_, local := site.OfProvisioner(name)
	return local || name == translate.CSIDriverNomad
}

// Selects reports whether a claim asks for a volume with certain labels.
func Selects(claim *corev1.PersistentVolumeClaimSpec) bool {
	return claim.Selector != nil && len(claim.Selector.MatchLabels)+len(claim.Selector.MatchExpressions) > 0
}

// Provisionable returns why our provisioner cannot create a volume for a claim, or nil.
func Provisionable(claim *corev1.PersistentVolumeClaimSpec) error {
	switch {
	case foreignSource(claim):
		return errors.New("the dataSource of a volume on a Nomad client must be a local claim of the same namespace: " +
			"remove dataSource and dataSourceRef, and restore a backup with kubectl nomad volume import")
	case Selects(claim):
		return errors.New("the claim has a selector, which a new volume cannot match: remove it")
	case claim.VolumeMode != nil && *claim.VolumeMode == corev1.PersistentVolumeBlock:
		return errors.New("volumeMode Block is not supported: use Filesystem")
	case slices.Contains(claim.AccessModes, corev1.ReadWriteMany):
		return fmt.Errorf("access mode %s is not supported, because a volume is on one Nomad client: "+
			"use ReadWriteOnce, with which any number of pods of the virtual node can use it", corev1.ReadWriteMany)
	case claim.DataSource != nil: // a copy has the size of its source, which can be from before the limit
		return nil
	}
	_, err := volumesize.For(*claim.Resources.Requests.Storage())
	return err
}
