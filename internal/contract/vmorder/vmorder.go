// Package vmorder defines the orders of the command `vm` to the leader: snapshots, restores, suspends and uploads.
//
// An order is an annotation of the VM's root claim. So it needs no right outside the namespace, and a VM has one at a
// time. The command and the leader take turns, and each writes with the claim's resource version:
//
//	command   Placed             Started             Confirmed
//	leader            Accepted             Prepared              Done
//
// The leader can write Failed at any time. Until Confirmed, it does only what it can undo. Each of its steps needs a new
// answer of the command. So the order of a command that was killed does not go on, however late a leader finds it.
//
// The command moves the deadline while it waits. The others give up when it has not moved for a [Lease] by their own
// clocks, so the clocks need not agree.
package vmorder

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
)

// Annotation has the latest [Order] of a root claim, as JSON.
const Annotation = "nomad-kubelet.io/vm-order"

// firstFormat has the annotations of a restore that has no ID. Such an order is never carried out.
var firstFormat = []string{"nomad-kubelet.io/restore", "nomad-kubelet.io/restore-status"}

const (
	// Lease is the time from the command's last write to the deadline.
	Lease = 15 * time.Second
	// Renewal is the longest time between two writes of a command.
	Renewal = 3 * time.Second
)

// A Kind is what an order asks for.
type Kind string

// The values of Kind.
const (
	Snapshot Kind = "snapshot"
	Restore  Kind = "restore"
	Suspend  Kind = "suspend"
	Upload   Kind = "upload"
)

// A State says how far an order has come.
type State string

// The values of State.
const (
	Placed    State = "placed"
	Accepted  State = "accepted"
	Started   State = "started"
	Prepared  State = "prepared"
	Confirmed State = "confirmed"
	Done      State = "done"
	Failed    State = "failed"
)

var states = []State{Placed, Accepted, Started, Prepared, Confirmed, Done, Failed}

// Reached reports whether an order is in a state, or beyond it.
func (s State) Reached(other State) bool {
	return slices.Index(states, s) >= slices.Index(states, other)
}

// Final reports whether the state never changes again.
func (s State) Final() bool { return s == Done || s == Failed }

// An Order is stored as JSON.
type Order struct {
	ID   string `json:"id"`
	Kind Kind   `json:"kind"`
	// Snapshot is the name of the snapshot to take or to restore.
	Snapshot string    `json:"snapshot,omitempty"`
	State    State     `json:"state"`
	Deadline time.Time `json:"deadline"`
	// GivenUp spares the others the wait for the deadline.
	GivenUp bool `json:"givenUp,omitempty"`

	// The leader writes the rest. Site is the one that has accepted the order.
	Site site.Name `json:"site,omitempty"`
	// Moment is the time of the data in a snapshot or a saved memory, or the time at which the VM has got other disks.
	Moment time.Time `json:"moment,omitzero"`
	// Message says why the order has failed.
	Message string `json:"message,omitempty"`
}

// New returns an order with an ID of its own.
func New(kind Kind, snapshot string) Order {
	return Order{ID: strings.ToLower(rand.Text()[:12]), Kind: kind, Snapshot: snapshot, State: Placed}
}

// Renew moves the deadline.
func (o *Order) Renew() { o.Deadline = time.Now().Add(Lease).UTC() }

// Open reports whether the order excludes others.
func (o Order) Open() bool {
	return o.ID != "" && !o.State.Final() && !(o.State == Placed && o.GivenUp)
}

// String returns a noun phrase for messages.
func (o Order) String() string {
	switch o.Kind {
	case Snapshot:
		return "snapshot " + o.Snapshot
	case Restore:
		return "the restore of snapshot " + o.Snapshot
	}
	return "the " + string(o.Kind)
}

var validID = regexp.MustCompile(`^[a-z0-9]{1,32}$`)

// Of returns the latest order of a claim. It is zero if the claim is nil, or has no valid one.
func Of(claim *corev1.PersistentVolumeClaim) (o Order) {
	const longestName = 63
	if claim == nil || json.Unmarshal([]byte(claim.Annotations[Annotation]), &o) != nil || !validID.MatchString(o.ID) ||
		!slices.Contains([]Kind{Snapshot, Restore, Suspend, Upload}, o.Kind) || !slices.Contains(states, o.State) ||
		len(o.Snapshot) > longestName {
		return Order{}
	}
	return o
}

// Claims are those of one namespace in the API server.
type Claims interface {
	Get(context.Context, string, metav1.GetOptions) (*corev1.PersistentVolumeClaim, error)
	Update(context.Context, *corev1.PersistentVolumeClaim, metav1.UpdateOptions) (*corev1.PersistentVolumeClaim, error)
}

// ErrGone means that an order no longer has a place.
var ErrGone = errors.New("the root claim of the VM is deleted")

// Update changes the order of a claim. It calls change again if somebody else has written first. change may also
// change the claim's other annotations.
func Update(
	ctx context.Context, claims Claims, root metav1.Object, change func(*Order, *corev1.PersistentVolumeClaim) error,
) (Order, error) {
	for {
		claim, err := claims.Get(ctx, root.GetName(), metav1.GetOptions{})
		if apierrors.IsNotFound(err) || err == nil && claim.UID != root.GetUID() {
			return Order{}, ErrGone
		} else if err != nil {
			return Order{}, err
		}
		o := Of(claim)
		if err := change(&o, claim); err != nil {
			return Of(claim), err
		}
		data, _ := json.Marshal(o) // the type always marshals
		metav1.SetMetaDataAnnotation(&claim.ObjectMeta, Annotation, string(data))
		for _, name := range firstFormat {
			delete(claim.Annotations, name)
		}
		if _, err := claims.Update(ctx, claim, metav1.UpdateOptions{}); !apierrors.IsConflict(err) {
			return o, err
		}
	}
}
