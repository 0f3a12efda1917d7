package volumeapi

import (
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// ListCommand is the argument with which the agent's program prints the [Listing] of its client as JSON.
const ListCommand = "volumes"

// Listing has the volumes of a client.
type Listing struct {
	Volumes []Stored `json:"volumes"`
	// Refusal is why the client refuses all work on volumes. Volumes then has those of the wrong disk.
	Refusal string `json:"refusal,omitempty"`
}

// Stored is a volume on a client.
type Stored struct {
	// Volume and Size are as in [Order], and Move is as in [Result].
	Volume string `json:"volume"`
	Size   int64  `json:"size,omitempty"`
	Move   string `json:"move,omitempty"`
	// Modified is the time of the volume's top directory, or of the file with its file system.
	Modified time.Time `json:"modified"`
	// Label is zero until a leader has seen the volume with a claim.
	Label Label `json:"label,omitzero"`
}

// Label is what a client remembers of the last claim of a volume. It is stored, so its fields never change.
type Label struct {
	Cluster   string    `json:"cluster"`
	Namespace string    `json:"namespace"`
	Claim     string    `json:"claim"`
	UID       types.UID `json:"uid"`
	// Kubernetes is the UID of the namespace kube-system, which tells clusters with the same ID apart. PersistentVolume
	// is the UID of that object. Earlier releases store neither.
	Kubernetes       types.UID `json:"kubernetes,omitempty"`
	PersistentVolume types.UID `json:"persistentVolume,omitempty"`
	// These are the volume attributes that the saved memory of a VM depends on.
	VMDefinition string `json:"vmDefinition,omitempty"`
	VMCPU        string `json:"vmCPU,omitempty"`
}

// Found describes data without a PersistentVolume. It is also the output of `volume list --found -o json`.
type Found struct {
	Client   string `json:"client"`
	ClientID string `json:"clientID"`
	Volume   string `json:"volume"`
	// These three are empty if the client does not know the last claim.
	Cluster   string `json:"cluster,omitempty"`
	Namespace string `json:"namespace,omitempty"`
	Claim     string `json:"claim,omitempty"`
	// Size is 0 unless it is enforced.
	Size     int64     `json:"sizeBytes,omitempty"`
	Modified time.Time `json:"modified"`
	Status   string    `json:"status"`
}

// Job is the Nomad job of a pod of another cluster ID.
type Job struct {
	Cluster string `json:"cluster"`
	// Namespace is Nomad's, and Pod is NAMESPACE/NAME in Kubernetes.
	Namespace string `json:"namespace"`
	ID        string `json:"id"`
	Pod       string `json:"pod"`
}

// Adoption is a part of the plan of an adoption.
type Adoption struct {
	Namespace string `json:"namespace"`
	Claim     string `json:"claim"`
	// Actions are sentences without a subject.
	Actions []string `json:"actions,omitempty"`
	// Problem is why the adoption is impossible.
	Problem string `json:"problem,omitempty"`
}
