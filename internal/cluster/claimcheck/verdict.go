package claimcheck

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/component-helpers/storage/volume"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/sharedvolume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Verdict has each reason against the use of a claim on Nomad. The caller decides which of them count.
type Verdict struct {
	// Unmountable says why none of the virtual nodes will mount the claim. It is nil for a [HostPath], which the
	// translation judges, and for an [Unknown] volume that may turn out right.
	Unmountable error
	// OtherSite is set if the claim has or will get its volume on the Nomad of another release.
	OtherSite error
	// Unprovisionable is set if the claim waits for an [Own] volume that our provisioner cannot create.
	Unprovisionable error
}

// Judge returns the verdict for the virtual nodes of a site with these settings.
func (s Storage) Judge(own site.Name, nodes ...translate.HostAccess) Verdict {
	v := Verdict{Unmountable: s.checkNodes(nodes), OtherSite: s.checkSite(own)}
	if s.Volume == nil && s.Kind() == Own {
		v.Unprovisionable = Provisionable(&s.Claim.Spec)
	}
	return v
}

func (s Storage) checkNodes(nodes []translate.HostAccess) error {
	var reasons []string
	for _, access := range nodes {
		err := s.check(access.Shared())
		if err == nil {
			return nil
		}
		reasons = append(reasons, err.Error())
	}
	slices.Sort(reasons)
	return errors.New(strings.Join(slices.Compact(reasons), "; "))
}

func (s Storage) check(access sharedvolume.Access) error {
	switch kind := s.Kind(); {
	case kind == Foreign:
		return fmt.Errorf("only regular nodes can mount PersistentVolume %s", s.Volume.Name)
	case kind == Shared && s.Driver != nil && ptr.Deref(s.Driver.PreventPodSchedulingIfMissing, false):
		return fmt.Errorf("CSI driver %s has preventPodSchedulingIfMissing, and a virtual node has no CSINode",
			s.spec().CSI.Driver)
	case kind == Shared:
		return access.Volume(s.spec(), s.Driver)
	case kind != Unknown, s.Class == nil, s.Class.Provisioner == volume.NotSupportedProvisioner:
		return nil
	}
	// Several such provisioners create nfs volumes. One that waits for a node would tie its volume to the virtual node.
	waits := ptr.Deref(s.Class.VolumeBindingMode, "") == storagev1.VolumeBindingWaitForFirstConsumer
	if len(access.NFSServers) > 0 && !waits {
		return nil
	}
	return fmt.Errorf("provisioner %s is not a CSI driver", s.Class.Provisioner)
}

func (s Storage) checkSite(own site.Name) error {
	owner := own
	if s.Kind() == Own && s.Volume != nil {
		owner = site.Of(s.Volume.Labels)
	} else if s.Kind() == Own {
		if name, local := site.OfProvisioner(s.Class.Provisioner); local {
			owner = name
		}
	}
	if owner == own {
		return nil
	}
	return fmt.Errorf("the claim belongs to %s: use a new claim with the StorageClass %s",
		owner.Release(), own.Object(Class))
}

// Unmountable turns a reason, such as [Verdict.Unmountable], into the message for the claim's user.
func Unmountable(reason error, own site.Name) error {
	return fmt.Errorf("the claim cannot be mounted on Nomad (%w): a new claim with the StorageClass %s can",
		reason, own.Object(Class))
}
