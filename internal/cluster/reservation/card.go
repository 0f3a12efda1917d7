package reservation

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/claimvolume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlan"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Card is what a VM needs of a LAN.
type Card struct {
	// Root is the name of the claim with the VM's root disk, or empty.
	Root string
	// Station is zero if the VM is in no LAN.
	vmlan.Station
	// LANs has all names of the LAN, because an operator can list one device several times.
	LANs []string
}

// CardOf returns the card of a VM. annotations are those that the pod was admitted with, and lans those of its node.
func CardOf(pod *corev1.Pod, annotations map[string]string, claims map[string]translate.Claim, lans []translate.LAN) Card {
	var card Card
	for _, v := range pod.Spec.Volumes {
		if v.Name == annotations[translate.AnnotationVMRootVolume] {
			card.Root = translate.ClaimName(pod, &v)
		}
	}
	root := claims[card.Root]
	mac := vmlan.MACOf(annotations, claimvolume.Of(root.Volume).ID)
	if root.Volume == nil || mac == nil {
		return card
	}
	card.Station = vmlan.Station{LAN: annotations[vmlan.Name], MAC: mac.String()}
	card.LANs = []string{card.LAN}
	own := slices.IndexFunc(lans, func(l translate.LAN) bool { return l.Name == card.LAN })
	for i, l := range lans {
		if own >= 0 && i != own && l.Device == lans[own].Device {
			card.LANs = append(card.LANs, l.Name)
		}
	}
	return card
}

// Uses returns the uses of the card's MAC.
func (c Card) Uses() (uses []Use) {
	for _, lan := range c.LANs {
		uses = append(uses, Use{Volume: "MAC " + c.MAC, LAN: lan, Kind: Address, Scope: OnePod})
	}
	return uses
}
