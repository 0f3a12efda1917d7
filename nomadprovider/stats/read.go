package stats

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Agents calls the agents on the Nomad clients.
type Agents interface {
	// Usage returns the usage of a client's machine and of the given containers. Containers that are not running are
	// missing in the result.
	Usage(ctx context.Context, client string, of []agentapi.UsageTarget) (agentapi.Usages, error)
}

// callTimeout is the timeout of the calls to the agents.
const callTimeout = 5 * time.Second

// readings are the responses of all agents.
type readings struct {
	mu         sync.Mutex
	containers map[run]agentapi.Usage
	machines   map[string]agentapi.Machine // by client
	claims     map[claimDir]agentapi.ClaimStats
	errs       []error
}

// read asks the agents for their usage, in parallel. It asks each Nomad client that counts toward the node's capacity
// or runs one of the node's pods.
func (g *Gatherer) read(ctx context.Context, pods []Pod, clients []Client) *readings {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	f := &readings{
		containers: map[run]agentapi.Usage{}, machines: map[string]agentapi.Machine{},
		claims: map[claimDir]agentapi.ClaimStats{},
	}
	on, claims := byClient(pods), claimTargets(pods)
	var wg sync.WaitGroup
	for _, c := range clients {
		if c.InCapacity || len(on[c.ID]) > 0 {
			wg.Go(func() { g.readClient(ctx, c.ID, on[c.ID], claims[c.ID], f) })
		}
	}
	wg.Wait()
	return f
}

// request asks for the usage of one container.
type request struct {
	Container
	network bool // whether to read the pod's traffic; true only for the pod's first container
}

func byClient(pods []Pod) map[string][]request {
	out := map[string][]request{}
	for i := range pods {
		network := !pods[i].HostNetwork
		for _, c := range pods[i].Containers {
			out[c.Client] = append(out[c.Client], request{c, network})
			network = false
		}
	}
	return out
}

func (g *Gatherer) readClient(
	ctx context.Context, client string, list []request, claims []agentapi.UsageTarget, f *readings,
) {
	want := make([]agentapi.UsageTarget, len(list))
	for i, c := range list {
		want[i] = agentapi.UsageTarget{Container: containerName(c.AllocID, c.Name), Network: c.network}
	}
	usages, err := g.o.Agents.Usage(ctx, client, append(want, claims...))
	f.mu.Lock()
	defer f.mu.Unlock()
	if err != nil {
		f.errs = append(f.errs, fmt.Errorf("read the usage of Nomad client %s: %w", client, err))
		return
	}
	if usages.Incomplete {
		f.errs = append(f.errs, fmt.Errorf("some containers of Nomad client %s were not measured in time", client))
	}
	f.machines[client] = usages.Machine
	for dir, s := range usages.Claims {
		f.claims[claimDir{client, dir}] = s
	}
	for i, c := range list {
		if u, ok := usages.Containers[want[i].Container]; ok {
			f.containers[c.run()] = u
		}
	}
}

// containerName returns the name by which the agent knows a container.
func containerName(allocID, container string) string {
	return agentapi.ContainerName(allocID, translate.TaskName(container))
}
