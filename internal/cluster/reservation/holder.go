// Package reservation decides which pods on Nomad may use a volume at the same time:
//   - A ReadWriteOnce volume that several clients can reach belongs to one client.
//   - A ReadWriteOncePod volume belongs to one pod.
//   - A VM shares a volume only if both pods read it. Two VMs would corrupt the disk, and a container could replace it
//     with another file, which qemu opens as root.
//   - A sandbox or a VM pod is the only writer of its volume, because it shares no locks with other pods. A pod can say
//     that its files are separate.
//   - No writer joins one of another cluster, or one whose pod no longer exists. Kubernetes cannot know of these, and
//     has usually made the new pod to replace them. ReadWriteMany and the host volumes of Nomad are exempt.
//
// Kubernetes sees one Node for many clients, and checks access modes only for volumes that it attaches. Nomad frees a
// volume while its pod may still run. The locks of package claimlock do not reach other clients.
//
// The package has no side effects. Package podclaims stores the reservations, and finds out when they end.
package reservation

import (
	"net/netip"
	"slices"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/claimvolume"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Scope says who else may use a volume.
type Scope string

// The values of Scope.
const (
	Anybody   Scope = "anybody"
	OneClient Scope = "client"
	OnePod    Scope = "pod"
)

// Kind is the stored form of a [claimvolume.Kind].
type Kind string

// The values of Kind.
const (
	// Local is a directory that no other client has.
	Local Kind = "local"
	// Host is a host volume of Nomad. The operator may have mounted shared storage there.
	Host Kind = "host"
	// NomadCSI is mounted by Nomad.
	NomadCSI Kind = "nomadCSI"
	// Mounted is mounted by the agent.
	Mounted Kind = "mounted"
	// Address is no volume, but an address or a MAC of a VM. It is reserved like a disk that all clients can reach.
	Address Kind = "address"
)

// Use is how a pod uses a volume.
type Use struct {
	// Claim is in the namespace of the pod. It is empty if only the job is known.
	Claim string `json:"claim,omitempty"`
	// Volume is the same for all PersistentVolumes that name the same shared storage.
	Volume   string `json:"volume"`
	Kind     Kind   `json:"kind"`
	Scope    Scope  `json:"scope"`
	ReadOnly bool   `json:"readOnly,omitempty"`
	// Unwritten is true if the volume is not ReadOnly, but all of its mounts are.
	Unwritten bool `json:"unwritten,omitempty"`
	// Separate is true if the pod has no file in common with other writers.
	Separate bool `json:"separate,omitempty"`
	// Client is the ID of the only client that has the volume, or empty.
	Client string `json:"client,omitempty"`
	// Handle is the name of a Local or Host volume on its client. Earlier releases have not stored it.
	Handle string `json:"handle,omitempty"`
	// LAN is the name of the LAN of a MAC. Earlier releases have not stored it, and such a MAC counts in all LANs.
	LAN string `json:"lan,omitempty"`
}

// Holder is a pod with its volumes. Its JSON form is stored.
type Holder struct {
	UID       types.UID `json:"uid"`
	Namespace string    `json:"namespace"`
	Name      string    `json:"name"`
	VM        bool      `json:"vm,omitempty"`
	Uses      []Use     `json:"uses"`
	// OwnKernel is true for a sandbox and a VM pod. Earlier releases have not stored it; see [Holder.WithWrites].
	OwnKernel bool `json:"ownKernel,omitempty"`
	// Incomplete is true if the pod may also use any Local or Host volume of its namespace.
	Incomplete bool `json:"incomplete,omitempty"`
	// Client is the ID of the pod's client. It is empty while Nomad is free to choose.
	Client string `json:"client"`
	// Allocation is empty until the pod is allowed to start.
	Allocation string `json:"allocation"`
	// Foreign is zero unless the pod belongs to another cluster. Only agents report such a holder.
	Foreign Foreign `json:"-"`
	// abandoned is true if the pod no longer exists, although it may still run.
	abandoned bool
}

// Foreign says where a pod of another cluster has its job.
type Foreign struct {
	// Cluster is the ID of the Kubernetes cluster, and Namespace the one in Nomad.
	Cluster, Namespace string
}

// Pod returns the name of the pod.
func (h Holder) Pod() types.NamespacedName {
	return types.NamespacedName{Namespace: h.Namespace, Name: h.Name}
}

// Has reports whether one of the volumes has one of the kinds.
func (h Holder) Has(kinds ...Kind) bool {
	return slices.ContainsFunc(h.Uses, func(u Use) bool { return slices.Contains(kinds, u.Kind) })
}

// Portable reports whether another client may reach one of the volumes.
func (h Holder) Portable() bool {
	return slices.ContainsFunc(h.Uses, func(u Use) bool { return u.Kind != Local })
}

// HasClaims reports whether a pod needs a reservation.
func HasClaims(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return translate.ClaimName(pod, &v) != "" })
}

// OfPod returns a pod with those of its claims that have a volume. usable is true if a new pod may use all claims.
func OfPod(pod *corev1.Pod, vm bool, claims map[string]translate.Claim) (h Holder, usable bool) {
	h, usable = Holder{UID: pod.UID, Namespace: pod.Namespace, Name: pod.Name, VM: vm}, true
	for _, v := range pod.Spec.Volumes {
		name := translate.ClaimName(pod, &v)
		if name == "" {
			continue
		}
		c := claims[name]
		bound := c.Volume != nil && c.Volume.ClaimRef != nil
		if usable = usable && bound && c.Pending == ""; bound {
			h.Uses = append(h.Uses, useOf(name, c, &v))
		}
	}
	return h, usable
}

func useOf(name string, c translate.Claim, source *corev1.Volume) Use {
	has := func(m corev1.PersistentVolumeAccessMode) bool { return slices.Contains(c.AccessModes, m) }
	v := claimvolume.Of(c.Volume, c.AccessModes...)
	u := Use{
		Claim: name, Volume: "claim." + string(c.Volume.ClaimRef.UID), Kind: Local, Scope: Anybody,
		ReadOnly: v.ReadOnlyFor(source), Client: v.Client,
	}
	switch v.Kind {
	case claimvolume.Shared:
		u.Kind, u.Volume = Mounted, v.ID
	case claimvolume.NomadCSI:
		u.Kind, u.Volume = NomadCSI, nomadVolume(v.ID)
	case claimvolume.Host:
		u.Kind, u.Handle = Host, v.ID
	case claimvolume.Local:
		u.Handle = v.ID
	}
	switch {
	case has(corev1.ReadWriteOncePod):
		u.Scope = OnePod
	case has(corev1.ReadWriteMany), has(corev1.ReadOnlyMany) && u.ReadOnly:
	case u.Kind == Mounted || u.Kind == NomadCSI:
		u.Scope = OneClient
	}
	return u
}

// UseOfAddress returns the use of the address that a VM keeps.
func UseOfAddress(a netip.Addr) Use {
	return Use{Volume: "address " + a.String(), Kind: Address, Scope: OnePod}
}

func nomadVolume(id string) string { return "nomad." + id }

// UsesOfJob returns the CSI volumes that a job requests from Nomad. A job does not show its other claims.
func UsesOfJob(job *api.Job) (uses []Use) {
	for _, group := range job.TaskGroups {
		for _, v := range group.Volumes {
			if v.Type != api.CSIVolumeTypeCSI {
				continue
			}
			u := Use{Volume: nomadVolume(v.Source), Kind: NomadCSI, Scope: Anybody, ReadOnly: v.ReadOnly}
			if v.AccessMode == string(api.CSIVolumeAccessModeSingleNodeWriter) {
				u.Scope = OneClient
			}
			uses = append(uses, u)
		}
	}
	return uses
}

// Prefix returns how the paths of the Nomad Variables with a cluster's reservations begin. The Nomad policies of all
// releases allow these paths, and no job has access to them.
func Prefix(cluster string) string { return translate.VariablePath("k8s-volumes-" + cluster + "/") }

// Path returns the path of the Nomad Variable with the reservation.
func (h Holder) Path(cluster string) string { return Prefix(cluster) + h.Client + "/" + string(h.UID) }
