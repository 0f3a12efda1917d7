package volumeops

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmorder"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

const restored activity = "restored"

// A restore is the work that gives all sources of a snapshot their data back. They keep their volumes, and so the VM's
// identity.
type restore struct {
	vmOrders
	root  *corev1.PersistentVolumeClaim
	order vmorder.Order

	// from has the volumes of the snapshot, and to those of their sources.
	from, to []*volume
	client   string
	ends     []func()
}

// prepare checks all that it can while the VM still runs. From then on, no new pod gets the claims.
func (r *restore) prepare(ctx context.Context) (none time.Time, _ error) {
	members, err := r.members(ctx, r.root, r.order.Snapshot)
	if err != nil {
		return none, err
	} else if slices.ContainsFunc(members, isUnbound) {
		return none, fmt.Errorf("snapshot %s is not complete", r.order.Snapshot)
	}
	for _, claim := range members {
		from, err := r.reserve(ctx, keyOf(claim), cloned)
		if err != nil {
			return none, err
		}
		to, err := r.reserve(ctx, sourceOf(claim), restored)
		if err != nil {
			return none, err
		} else if err := errors.Join(checkSource(claim, to), r.checkOwner(ctx, to)); err != nil {
			return none, err
		} else if size := claim.Spec.Resources.Requests.Storage(); to.claim.Spec.Resources.Requests.Storage().Cmp(*size) < 0 {
			return none, fmt.Errorf("claim %s is smaller than its snapshot: raise it to %s", to.claim.Name, size)
		} else if err := r.awaitIdle(ctx, from, cloned, endingPods); err != nil {
			return none, err
		}
		for _, user := range r.users(to) {
			if h, _ := r.Ledger.Get(user.UID); h.VM { // the command stops it
				continue
			} else if pod, _ := r.livePod(ctx, user); pod != nil {
				return none, fmt.Errorf("claim %s is in use by pod %s: stop the pod", to.key(), pod.Name)
			}
		}
		r.from, r.to = append(r.from, from), append(r.to, to)
	}
	if r.client, err = r.commonClient(slices.Concat(r.to, r.from)); err != nil {
		return none, err
	}
	for _, v := range r.from {
		found, err := r.ask(ctx, r.client, volumeapi.Order{Action: volumeapi.Inspect, Volume: v.handle(), Brief: true})
		if err != nil {
			return none, err
		} else if !found.Exists {
			return none, r.lackError(v)
		}
	}
	return none, nil
}

// reserve begins a task on a claim, until the end of the order.
func (r *restore) reserve(ctx context.Context, key types.NamespacedName, a activity) (*volume, error) {
	end, err := r.begin(key, a, false)
	if err != nil {
		return nil, err
	}
	r.ends = append(r.ends, end)
	return r.resting(ctx, key)
}

func (r *restore) commit(ctx context.Context, _ <-chan struct{}) (none time.Time, _ error) {
	order := volumeapi.Order{Action: volumeapi.Duplicate, Namespace: r.root.Namespace, Overwrite: true, Once: r.order.ID}
	for i, to := range r.to {
		if err := r.awaitIdle(ctx, to, restored, endingPods); err != nil {
			return none, err
		}
		order.Pairs = append(order.Pairs, volumeapi.Pair{From: r.from[i].handle(), To: to.handle()})
	}
	leave, err := r.cloning.Acquire(ctx, r.root.Namespace, 1)
	if err != nil {
		return none, err
	}
	defer leave()
	if err := r.duplicate(ctx, r.client, order); errors.Is(err, volumeapi.ErrLost) {
		return none, halfway(err)
	} else if err != nil {
		return none, err
	}
	r.Recorder.Eventf(r.root, corev1.EventTypeNormal, "VolumeRestored", "The claim has the data of snapshot %s", r.order.Snapshot)
	return time.Now(), nil
}

func halfway(cause error) error {
	return fmt.Errorf("%w: the restore was interrupted, and the VM has either all its old disks or all restored ones: "+
		"restore it again", cause)
}

// takeOver repeats nothing. That could undo what the VM has written since.
func (*restore) takeOver(_ context.Context, o vmorder.Order) error {
	if o.State == vmorder.Confirmed {
		return halfway(errInterrupted)
	}
	return errInterrupted
}

func (r *restore) end(error) {
	for _, end := range r.ends {
		end()
	}
}

// annotate notes whether the VM has a memory now.
func (r *restore) annotate(root *corev1.PersistentVolumeClaim) {
	note := vmorder.StoppedIn(root)
	note.Suspended = vmorder.StoppedIn(r.from[0].claim).Suspended
	metav1.SetMetaDataAnnotation(&root.ObjectMeta, vmorder.StoppedAnnotation, note.String())
}
