package agent

import (
	"context"
	"fmt"
	"net/http"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/share"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/memcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podfs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/tenant"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// shares divides the memory and the descriptors of the agent among the namespaces. docs/reference/client-limits.md
// lists the values.
type shares struct {
	files *podfs.Store
	// sessions has exec, attach and port-forward. streams has the logs and the forwarded connections.
	sessions, streams quota
	// downloads has the images of VMs.
	downloads *share.Semaphore
}

// shares returns the agent's shares. They follow from the machine, and from the agent's memory limit.
func (a *Agent) shares() *shares {
	a.sharesOnce.Do(func() {
		limit := memcgroup.OwnLimit()
		var machine unix.Sysinfo_t
		_ = unix.Sysinfo(&machine) // it fails only for a bad pointer
		a.divided = &shares{
			// The kernel charges the files to the agent, which has written them.
			files: podfs.New(podfiles.Root, min(int64(machine.Totalram)*int64(machine.Unit)/8, limit/2)),
			// The compressor of a session takes about 1 MiB.
			sessions:  newQuota("sessions of exec, attach and port-forward", min(limit/(2<<20), 1024)),
			streams:   newQuota("logs and forwarded connections", min(limit/(512<<10), 4096)),
			downloads: share.NewSemaphore(64, 16),
		}
	})
	return a.divided
}

// quota limits what a user keeps open for as long as they like. So a request does not wait for a slot.
type quota struct {
	what  string
	each  int64
	slots *share.Semaphore
}

func newQuota(what string, each int64) quota {
	return quota{what, each, share.NewSemaphore(2*each, each)}
}

func (q quota) take(namespace string) (release func(), err error) {
	release, ok := q.slots.TryAcquire(namespace, 1)
	if !ok {
		err = fmt.Errorf("the Nomad client allows a namespace %d %s, and all together %d: close some",
			q.each, q.what, 2*q.each)
	}
	return release, err
}

// asSession serves a request about a container or a pod within the share of its namespace.
func (a *Agent) asSession(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		allocation := r.URL.Query().Get(agentapi.AllocationParam)
		if container := r.URL.Query().Get(agentapi.ContainerParam); container != "" {
			allocation = podruns.Allocation(container)
		}
		namespace := a.runs.namespaceOf(allocation)
		release, err := a.shares().sessions.take(namespace)
		if err != nil {
			http.Error(w, err.Error(), http.StatusTooManyRequests)
			return
		}
		defer release()
		next(w, r.WithContext(tenant.With(r.Context(), namespace)))
	}
}

// namespaceOf returns the namespace of an allocation's pod, or "" if none of its containers is known.
func (r *runs) namespaceOf(allocation string) string {
	if r == nil {
		return ""
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, c := range r.containers {
		if c.Log != "" && podruns.Allocation(name) == allocation {
			return tenant.OfLog(c.Log)
		}
	}
	return ""
}

// inTurn runs a task in the background as soon as its namespace gets a slot. If ctx ends first, the task still runs, so
// that it can report that.
func inTurn(ctx context.Context, all *sync.WaitGroup, slots *share.Semaphore, namespace string, task func()) {
	all.Go(func() {
		if release, err := slots.Acquire(ctx, namespace, 1); err == nil {
			defer release()
		}
		task()
	})
}
