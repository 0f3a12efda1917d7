package agent

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/share"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/imagepull"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// usageConcurrency limits how many containers of a namespace the agent measures in parallel for one usage request.
// All namespaces together get twice as many.
const usageConcurrency = 16

// usagePatience is when the agent answers without the containers that Docker has not measured yet. Docker says nothing
// about a container during its start, which takes long with little CPU. nomad-kubelet waits 5 seconds for the answer.
const usagePatience = 4 * time.Second

// serveUsage returns the usage of the machine and of the requested claims, running containers and VMs.
func (a *Agent) serveUsage(w http.ResponseWriter, r *http.Request) {
	var want []agentapi.UsageTarget
	if err := readRequest(r, &want); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	machine, err := machineUsage(a.Allocations)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), usagePatience)
	defer cancel()
	var mu sync.Mutex
	answer := agentapi.Usages{
		Machine: machine, Containers: map[string]agentapi.Usage{}, Claims: map[string]agentapi.ClaimStats{},
	}
	var g sync.WaitGroup
	slots := share.NewSemaphore(2*usageConcurrency, usageConcurrency)
	for _, c := range want {
		if c.Claim != "" {
			if stats := a.claimStats(c.Claim, c.Namespace); stats != nil {
				answer.Claims[c.Claim] = *stats
			}
			continue
		}
		target := a.workloadOf(c.Container)
		measure := func() {
			u, err := target.Usage(ctx, c.Network)
			if err != nil {
				a.Log.Debug("reading container usage failed", "container", c.Container, "error", err)
				return
			}
			if u.Cgroup != nil && u.Cgroup.MemoryLimit >= machine.Memory {
				u.Cgroup.MemoryLimit = 0 // Docker reports the machine's memory if there is no limit
			}
			mu.Lock()
			defer mu.Unlock()
			answer.Containers[c.Container] = u
		}
		if target.SlowUsage() {
			g.Go(measure)
		} else {
			inTurn(ctx, &g, slots, a.runs.namespaceOf(podruns.Allocation(c.Container)), measure)
		}
	}
	g.Wait()
	answer.Incomplete = ctx.Err() != nil
	_ = json.NewEncoder(w).Encode(answer) // fails if the client has disconnected
}

// imageID returns the ID of a container's image for the pod's status. As in the kubelet, the ID is the image's
// repository digest. If the image has none, it is Docker's ID of the image.
func imageID(ctx context.Context, docker client.APIClient, name, container, dockerImage string) (string, error) {
	allocation, task := assume.SplitContainerName(name)
	in, _ := inputsOf(allocation).Read(task) // after an error, any of the image's repositories will do
	imageName := in.Alias.Name
	// Docker answers only after it has finished the start. So the pod is not ready before Docker says that it runs.
	switch c, err := docker.ContainerInspect(ctx, container, client.ContainerInspectOptions{}); {
	case err == nil:
		dockerImage = c.Container.Image
		if imageName == "" && c.Container.Config != nil { // a job of the first layout has no alias
			imageName = c.Container.Config.Image
		}
	case dockerImage == "":
		return "", err
	}
	image, err := docker.ImageInspect(ctx, dockerImage)
	if err != nil {
		return "", err
	}
	return cmp.Or(imagepull.Digest(image.RepoDigests, imageName), image.ID), nil
}

// engineStats are Docker's statistics of a container.
type engineStats container.StatsResponse

func (s *engineStats) usage() agentapi.Usage {
	u := agentapi.Usage{
		At: s.Read, CPU: s.CPUStats.CPUUsage.TotalUsage,
		Periods: s.CPUStats.ThrottlingData.Periods, ThrottledPeriods: s.CPUStats.ThrottlingData.ThrottledPeriods,
		Throttled: s.CPUStats.ThrottlingData.ThrottledTime,
		Memory:    s.MemoryStats.Usage,
		RSS:       s.stat("total_rss", "anon"), Cache: s.stat("total_cache", "file"),
		Faults: s.stat("total_pgfault", "pgfault"), MajorFaults: s.stat("total_pgmajfault", "pgmajfault"),
	}
	if u.At.IsZero() {
		u.At = time.Now()
	}
	// The working set is all memory except inactive file pages, as in the kubelet (cAdvisor,
	// container/libcontainer/handler.go, setMemoryStats).
	u.WorkingSet = u.Memory - min(u.Memory, s.stat("total_inactive_file", "inactive_file"))
	if swap, ok := s.MemoryStats.Stats["total_swap"]; ok {
		u.Swap = &swap
	}
	return u
}

// stat returns the first counter that exists. Callers pass two names: one for cgroup v1 and one for cgroup v2.
func (s *engineStats) stat(names ...string) uint64 {
	for _, n := range names {
		if v, ok := s.MemoryStats.Stats[n]; ok {
			return v
		}
	}
	return 0
}
