package cleanup

import (
	"context"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/jobs"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A Nomad client that shuts down while a server does not answer never repeats its last report. If the setup of an
// allocation has just failed, for example in a CNI plugin, the allocation stays "pending". No container has started, so
// the agent cannot tell that from a slow setup. But the client deletes only an allocation that has ended, and then
// reports it again.

// The time before each attempt to delete such an allocation doubles from minSilence to maxSilence.
const minSilence, maxSilence = 30 * time.Second, 5 * time.Minute

// silence says when the next attempt is due.
type silence struct {
	alloc string
	since time.Time
	wait  time.Duration
}

// BreakSilence makes those attempts. pod can be nil.
func (c *Cleaner) BreakSilence(ctx context.Context, uid types.UID, pod *corev1.Pod, entry allocs.Entry) {
	if len(entry.Allocs) == 0 || !jobs.Silent(entry.Allocs[0]) {
		c.silences.Forget(uid)
		return
	}
	a, s, now := entry.Allocs[0], c.silences.Get(uid), c.Clock.Now()
	switch {
	case s.alloc != a.ID:
		s = silence{a.ID, now, minSilence}
	case now.Sub(s.since) < s.wait:
	case c.needsRecords(uid, pod, entry.Job, a):
		s.since = now
	default:
		s.since, s.wait = now, min(2*s.wait, maxSilence)
		c.Jobs.CollectIfSilent(ctx, entry.Job, a)
	}
	c.silences.Swap(uid, s)
	c.Queue.AddAfter(uid, s.wait-now.Sub(s.since))
}

// needsRecords reports whether the allocation may have logs or records that must stay. A missing pod must be deleted for
// certain, because a restore could bring it back.
func (c *Cleaner) needsRecords(uid types.UID, pod *corev1.Pod, job allocs.Job, a *api.Allocation) bool {
	switch {
	case !c.Fleet.AgentConnected(a.NodeID):
		return true
	case pod == nil:
		return !c.leftovers.has(uid) || c.PodRuns(a.NodeID, uid)
	}
	return translate.AllocID(&pod.Status) != "" || c.AgentSawStart(job, a)
}
