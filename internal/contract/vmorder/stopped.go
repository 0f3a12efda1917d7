package vmorder

import (
	"encoding/json"

	corev1 "k8s.io/api/core/v1"
)

// StoppedAnnotation has a [Stopped], on a root claim and on the claims of a snapshot with a memory.
const StoppedAnnotation = "nomad-kubelet.io/vm-stopped"

// Stopped is what the command remembers of a VM without a pod. A user can read neither volumes nor clients. The leader
// sets Suspended with the result of a restore.
type Stopped struct {
	// Generation is that of the StatefulSet. With another one, the VM may have run since, and only the rest still holds.
	Generation int64  `json:"generation"`
	Suspended  bool   `json:"suspended,omitempty"`
	Address    string `json:"address,omitempty"`
	LANAddress string `json:"lanAddress,omitempty"`
	// Client holds while the claim's annotation nomad-kubelet.io/copied is Moved.
	Client string `json:"client,omitempty"`
	Moved  string `json:"moved,omitempty"`
}

// StoppedIn returns the zero value if the claim is nil, or has no such annotation.
func StoppedIn(claim *corev1.PersistentVolumeClaim) (note Stopped) {
	if claim != nil && json.Unmarshal([]byte(claim.Annotations[StoppedAnnotation]), &note) == nil {
		return note
	}
	return Stopped{}
}

// String returns the value of the annotation.
func (s Stopped) String() string {
	data, _ := json.Marshal(s) // the type always marshals
	return string(data)
}
