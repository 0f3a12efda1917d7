package projection

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/share"
)

// This file bounds what the watches of one namespace cost.

const (
	// maxReads is how many lists and watches can be begun at once, and maxReadsEach how many of one namespace. So few of
	// them are ahead of any other request in the rate limiter of the client.
	maxReads, maxReadsEach = 256, 64
	// maxMissing limits the watches of a namespace whose object is not known to exist. No ResourceQuota counts these.
	maxMissing = 2000
)

// inTurn returns a function that makes a request when the namespace of an object has its turn.
func inTurn[T any](
	ctx context.Context, reads *share.Semaphore, r ref, opts metav1.ListOptions,
	request func(context.Context, metav1.ListOptions) (T, error),
) func() (T, error) {
	return func() (none T, _ error) {
		release, err := reads.Acquire(ctx, r.namespace, 1)
		if err != nil {
			return none, err
		}
		defer release()
		return request(ctx, opts)
	}
}

// Admit starts the watches of a pod that has no job yet. If its namespace would watch too many objects in vain, it
// starts none, and returns the message for the pod. Call it again later.
func (o *Objects) Admit(ctx context.Context, pod *corev1.Pod) error {
	refs := references(pod)
	o.mu.Lock()
	defer o.mu.Unlock()
	missing := 0
	for _, r := range refs {
		if o.watched[r] == nil {
			missing++
		}
	}
	if missing == 0 {
		o.watchLocked(ctx, pod)
		return nil
	}
	for r, obj := range o.watched {
		if r.namespace == pod.Namespace && obj.data == nil && obj.claim == nil {
			missing++
		}
	}
	if missing > maxMissing {
		return fmt.Errorf("the pods of the namespace would exceed the limit of %d ConfigMaps, Secrets and claims "+
			"that are missing or not read yet: name fewer, or create them", maxMissing)
	}
	o.watchLocked(ctx, pod)
	return nil
}
