package install

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/jobsize"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// size is an amount of the resources for which Nomad preempts.
type size struct{ memoryMB, mhz, diskMB int64 }

func (s size) plus(o size) size {
	return size{s.memoryMB + o.memoryMB, s.mhz + o.mhz, s.diskMB + o.diskMB}
}

// above returns by how much each resource exceeds that of o.
func (s size) above(o size) size {
	return size{max(s.memoryMB-o.memoryMB, 0), max(s.mhz-o.mhz, 0), max(s.diskMB-o.diskMB, 0)}
}

// String omits the resources that are 0.
func (s size) String() string {
	parts := []string{fmt.Sprint(s.memoryMB, " MB of memory"), fmt.Sprint(s.mhz, " MHz"), fmt.Sprint(s.diskMB, " MB of disk")}
	return strings.Join(slices.DeleteFunc(parts, func(p string) bool { return p[0] == '0' }), ", ")
}

type jobKey struct{ namespace, id string }

// clientRoom is what a client has for jobs, and what they reserve.
type clientRoom struct {
	*api.NodeListStub
	hasRuntime  bool
	total, used size
	// byJob is the part of used that a new version of a system job would replace.
	byJob map[jobKey]size
}

func (c clientRoom) lacks(need size) size { return c.used.plus(need).above(c.total) }

func (c clientRoom) isIn(vn config.VirtualNode) bool {
	return nomadclients.InPool(c.NodePool, c.Datacenter, vn.NodePool, vn.Datacenters)
}

// takesJobs reports whether Nomad would place our system jobs on the client now.
func (c clientRoom) takesJobs() bool {
	return c.hasRuntime && c.Status == api.NodeStatusReady && c.SchedulingEligibility == api.NodeSchedulingEligible
}

// allocation is an item of Nomad's list.
type allocation struct {
	NodeID, Namespace, JobID, DesiredStatus string
	AllocatedResources                      jobsize.Allocated
}

func (a allocation) size(version string) size {
	s := a.AllocatedResources.Size(version)
	return size{s.MemoryMB, s.MHz, s.DiskMB}
}

// readRooms returns the clients that are not down.
func readRooms(ctx context.Context, nomad *api.Client) (rooms []clientRoom, err error) {
	q := query(ctx, api.AllNamespacesNamespace)
	q.Params = map[string]string{"resources": "true", "task_states": "false"}
	stubs, _, err := nomad.Nodes().List(q)
	if err != nil {
		return nil, err
	}
	version, err := connect.NomadVersion(ctx, nomad)
	if err != nil {
		return nil, err
	}
	var all []allocation
	q.Filter = `ClientStatus matches "^(pending|running|unknown)$"`
	if _, err := nomad.Raw().Query("/v1/allocations", &all, q); err != nil {
		return nil, err
	}
	byClient := map[string][]allocation{}
	for _, a := range all {
		byClient[a.NodeID] = append(byClient[a.NodeID], a)
	}
	for _, n := range stubs {
		if n.Status == api.NodeStatusDown || n.NodeResources == nil {
			continue
		}
		c := clientRoom{NodeListStub: n, byJob: map[jobKey]size{}}
		c.total = size{n.NodeResources.Memory.MemoryMB, n.NodeResources.Cpu.CpuShares, n.NodeResources.Disk.DiskMB}
		if r := n.ReservedResources; r != nil {
			c.total = c.total.above(size{int64(r.Memory.MemoryMB), int64(r.Cpu.CpuShares), int64(r.Disk.DiskMB)})
		}
		c.hasRuntime = hasRuntime(n)
		for _, a := range byClient[n.ID] {
			if c.used = c.used.plus(a.size(version)); a.DesiredStatus == api.AllocDesiredStatusRun {
				c.byJob[jobKey{a.Namespace, a.JobID}] = a.size(version)
			}
		}
		rooms = append(rooms, c)
	}
	return rooms, nil
}

// hasRuntime reports whether a client's Docker has the runtime of our package.
func hasRuntime(n *api.NodeListStub) bool {
	docker := n.Drivers[translate.DriverDocker]
	return docker != nil && slices.Contains(strings.Split(docker.Attributes[translate.RuntimesAttribute], ","), runtimespec.Runtime)
}
