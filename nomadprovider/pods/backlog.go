package pods

import (
	"context"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
)

// backlog has the pods that a new leader has found and not checked yet. It serves only to show the progress.
type backlog struct {
	mu sync.Mutex
	// pods is true for a pod whose current pass does not count.
	pods map[types.UID]bool
}

func (b *backlog) fill(uids []types.UID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pods = make(map[types.UID]bool, len(uids))
	for _, uid := range uids {
		b.pods[uid] = false
	}
}

// keep says that the current pass of a pod lacks an input, such as the agent's report.
func (b *backlog) keep(uid types.UID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, ok := b.pods[uid]; ok {
		b.pods[uid] = true
	}
}

// passed records the end of a pass.
func (b *backlog) passed(uid types.UID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.pods[uid] {
		b.pods[uid] = false
	} else {
		delete(b.pods, uid)
	}
}

// Progress reports whether the controller has listed all pods and jobs, and so serves new pods. backlog is the number
// of older pods that it has not checked since. It includes those whose agent has not connected.
func (c *Controller) Progress() (listed bool, backlog int) {
	listed = c.synced.Load()
	c.queue.backlog.mu.Lock()
	defer c.queue.backlog.mu.Unlock()
	return listed, len(c.queue.backlog.pods)
}

// logProgress logs the progress until the backlog is empty or ctx ends.
func (c *Controller) logProgress(ctx context.Context) {
	begin, logged := time.Now(), 0
	for seconds := 1; timeutil.Sleep(ctx, time.Second); seconds++ {
		switch listed, left := c.Progress(); {
		case listed && left == 0:
			c.Log.Info("caught up", "after", time.Since(begin).Round(time.Second))
			return
		case listed && left != logged:
			c.Log.Info("catching up", "pods_left", left)
			logged = left
		case !listed && seconds%10 == 0:
			c.Log.Info("listing pods and jobs", "pods", c.pods.count(), "jobs", len(c.jobs.UIDs()), "error", c.jobs.Err())
		}
	}
}
