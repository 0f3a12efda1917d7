package volumeapi

import (
	"errors"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// AgentPath is the route of an agent that turns a POST into a [Conn] for one [Order]. An older agent answers with 404.
const AgentPath = "/storage/transfer"

// ErrOldAgent means that an agent lacks [AgentPath], or the action of an order.
var ErrOldAgent = errors.New("its agent is too old")

// UnknownAction is in the error with which all releases answer an action of a later one.
const UnknownAction = "the agent does not know the action"

// Action is what an agent does with a volume.
type Action string

const (
	// Inspect describes the disk, and the volume if the order has one.
	Inspect Action = "inspect"
	// Send answers with Ready, the archive and Done.
	Send Action = "send"
	// Capture copies volumes of a running VM, and answers with a [Moment]. That lasts as long as the connection.
	Capture Action = "capture"
	// Receive answers with Ready, and takes the archive and Done. The volume then appears whole, or not at all.
	Receive Action = "receive"
	// Duplicate copies the Pairs of an order on the client. All copies appear, or none, also after a crash. With
	// Overwrite, they replace volumes. Otherwise, their names must be free.
	Duplicate Action = "duplicate"
	// Suspend saves the memory of the VM of an allocation, and Upload takes its disk from the command. Both answer with
	// a [Moment] when only the last step is left, and then expect Done. A suspend ends with its pod. If the connection
	// ends first, the agent undoes them.
	Suspend Action = "suspend"
	Upload  Action = "upload"
	// Keep and Drop end a move on a client, and Drop deletes the volume. They do nothing unless the volume has the mark
	// of that move. So they can be repeated, and can be late.
	Keep Action = "keep"
	Drop Action = "drop"
	// Enumerate answers with Ready, the [Listing] as JSON in place of an archive, and Done.
	Enumerate Action = "enumerate"
	// SetLabel stores the label of the volume, if that exists.
	SetLabel Action = "label"
	// Erase deletes the volume, unless it is in use or its label contradicts the proof.
	Erase Action = "erase"
	// Accept makes the agent use the disk that is at the place of its volumes now.
	Accept Action = "accept"
)

// Order is a request to an agent.
type Order struct {
	Action Action `json:"action"`
	// Volume is the handle, and Size is the size that the client enforces, or 0.
	Volume string `json:"volume,omitempty"`
	Size   int64  `json:"size,omitempty"`
	// Namespace is that of the claim. Send and Receive count for its share of the agent's copies.
	Namespace string `json:"namespace,omitempty"`
	// Move is the ID of a move. With it, Send and Receive mark the volume, and Send leaves it locked until Keep or Drop.
	Move string `json:"move,omitempty"`
	// Brief spares Inspect the walk through the files. An older agent ignores it.
	Brief bool `json:"brief,omitempty"`
	// Probe lets Inspect find out whether the volume is in use. A container that starts at that moment tries again.
	Probe bool `json:"probe,omitempty"`
	// Capacity lets Inspect find out whether a running VM can use that many bytes of the volume.
	Capacity int64 `json:"capacity,omitempty"`
	// With has the further volumes for Capture.
	With []string `json:"with,omitempty"`
	// Pairs is for Duplicate.
	Pairs []Pair `json:"pairs,omitempty"`
	// Once is the ID of the user's order. The agent does no second Duplicate with it, and takes no upload for another.
	Once string `json:"once,omitempty"`
	// Allocation is for Suspend and Upload.
	Allocation string `json:"allocation,omitempty"`
	// Moment is the ID of the [Moment] from which Send or Duplicate takes the files that its VM writes.
	Moment string `json:"moment,omitempty"`
	// Label is for SetLabel.
	Label Label `json:"label,omitzero"`
	// Proof is for Erase.
	Proof Proof `json:"proof,omitzero"`
	// Live lets Send run beside a writer.
	Live bool `json:"live,omitempty"`
	// Import makes Receive take a user's archive in place of an empty volume, or with Overwrite in place of any.
	// Otherwise, the volume must not exist.
	Import    bool `json:"import,omitempty"`
	Overwrite bool `json:"overwrite,omitempty"`
	// Reserve is what Receive, Capture and Suspend must leave free on the disk.
	Reserve agentapi.Amount `json:"reserve,omitzero"`
}

// A Pair has the handles of a volume and of its copy.
type Pair struct {
	From string `json:"from"`
	To   string `json:"to"`
}

// A Moment is a temporary copy of volumes, as they all were at one time.
type Moment struct {
	ID string    `json:"id"`
	At time.Time `json:"at"`
	// Unfrozen is why the guest has not frozen its file systems, or empty.
	Unfrozen string `json:"unfrozen,omitempty"`
}

// Result ends an order or a request.
type Result struct {
	// Entries and Bytes count the files and their data.
	Entries int64 `json:"entries,omitempty"`
	Bytes   int64 `json:"bytes,omitempty"`
	// Omitted describes what a copy lacks.
	Omitted string `json:"omitted,omitempty"`
	// Refusal is why Erase has kept the volume.
	Refusal Refusal `json:"refusal,omitempty"`
	// The rest answers [Inspect]. Size is as in [Order], and Move is the ID in the volume's mark.
	Move   string              `json:"move,omitempty"`
	Size   int64               `json:"size,omitempty"`
	Exists bool                `json:"exists,omitempty"`
	Disk   agentapi.FileSystem `json:"disk,omitzero"`
	// User is a sentence about what uses the volume, if the order has Probe.
	User string `json:"user,omitempty"`
	// Lacks is why a running VM does not have the Capacity of the order yet. An older agent omits it.
	Lacks string `json:"lacks,omitempty"`
}
