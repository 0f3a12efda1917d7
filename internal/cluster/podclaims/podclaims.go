// Package podclaims gives pods their claims, and takes them back when nothing can write any more. It stores the
// reservations that package reservation decides on, and asks the agents for mounts. The pods controller calls it in the
// pass of each pod.
//
// A reservation has the handle of each local volume. One without handles is recognized by the name of its claim. It is
// a Nomad Variable, so it survives Nomad's garbage collection. The agent gets a copy if both sides support that, and
// the copy survives a restore of Nomad. For a volume that Nomad mounts, the reservation ends with the containers,
// because Nomad unmounts that volume.
package podclaims

import (
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podagents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Pod is what a pass knows of a pod.
type Pod struct {
	*corev1.Pod
	VM      bool
	Profile *translate.NodeProfile
	Entry   allocs.Entry
	// Alloc is nil until Nomad has placed the job.
	Alloc *api.Allocation
	// MayHaveRun is true if the allocation may have used its volumes.
	MayHaveRun bool
	// Address is the one that a VM keeps, or zero.
	Address netip.Addr
	// Fixed has the annotations that the pod was admitted with.
	Fixed map[string]string
}

// Keeper keeps the reservations of claims. All exported fields are required.
type Keeper struct {
	Cluster string
	// Namespaces are those of the jobs in Nomad.
	Namespaces []string
	Clock      clock.PassiveClock
	Kube       kubernetes.Interface
	Nomad      *api.Client
	Ledger     *reservation.Ledger
	Fleet      *fleet.Fleet
	Agents     podagents.Agents
	Mounts     *Mounts
	Events     *podevents.Recorder
	Log        hclog.Logger
	// Watch reports whether the claims of a pod are read, and requeues the pod when they change. Claims returns them.
	Watch  func(*corev1.Pod) bool
	Claims func(*corev1.Pod) map[string]translate.Claim
	// Pod returns nil for a deleted pod.
	Pod func(types.UID) *corev1.Pod
	// Admitted returns a pod with the annotations that it was admitted with, and whether it is a sandbox or a VM pod.
	Admitted func(*corev1.Pod) (_ *corev1.Pod, ownKernel bool)
	// Entry returns the jobs of a pod. In it, an allocation has ended only if its containers cannot run any more.
	Entry func(types.UID) allocs.Entry
	// Enqueue requeues a pod now. Await requeues it at the next change of a reservation or a client.
	Enqueue, Await func(types.UID)

	// heard has the IDs of the clients whose reservations are in the ledger.
	heard       sync.Map
	rollCallEnd atomic.Pointer[time.Time]

	mu      sync.Mutex
	records map[types.UID]record
}

// record is the progress of a pod's reservation.
type record struct {
	// pin is the client that the claims had when the job was made. It is nil if another leader made the job.
	pin *string
	placed
}

// placed is the part of a record that belongs to an allocation.
type placed struct {
	namespace string // in Nomad
	stored    bool
	reported  bool // the Nomad client has reported the end of all tasks
	blocked   bool // the agent starts no container any more
	stopped   bool // the agent stops the containers, because Nomad has forgotten them
	ended     bool
}

func (k *Keeper) record(uid types.UID) record {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.records[uid]
}

// update changes a record under the lock, and returns the result.
func (k *Keeper) update(uid types.UID, change func(*record)) record {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.records == nil {
		k.records = map[types.UID]record{}
	}
	r := k.records[uid]
	change(&r)
	k.records[uid] = r
	return r
}

func (k *Keeper) place(uid types.UID, p placed) { k.update(uid, func(r *record) { r.placed = p }) }

// Forget deletes what is known of a pod that holds no claim.
func (k *Keeper) Forget(uid types.UID) {
	k.mu.Lock()
	delete(k.records, uid)
	k.mu.Unlock()
	k.Mounts.forget(uid)
}
