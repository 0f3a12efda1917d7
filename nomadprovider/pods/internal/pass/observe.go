package pass

import (
	"slices"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// New returns a pass without the agent's records, the client and the marks.
func New(
	pod *corev1.Pod, entry allocs.Entry, registered bool, admitted admission.Record, node translate.NodeProfile,
) *Pass {
	p := &Pass{
		Current: pod, Pod: admitted.Pod(pod), Entry: entry, Registered: registered, Alloc: PodAlloc(pod, entry),
		Profile: node, Admitted: admitted, Driver: admitted.Driver,
	}
	if registered {
		p.Profile = admitted.Node(pod, node)
	}
	p.Seen = podview.Input{Pod: p.Pod, Driver: p.Driver, Allocs: map[string]*api.Allocation{}}
	for name, job := range entry.Ephemeral {
		if len(job.Allocs) > 0 {
			p.Seen.Allocs[name] = job.Allocs[0]
		}
	}
	for _, ct := range ContainersOf(p.Pod) {
		p.Seen.Allocs[ct.Name] = p.Alloc
	}
	return p
}

// RecordNames returns the names of the agent's records that the pass needs. There are none without an allocation, and
// for a mock.
func (p *Pass) RecordNames() (names []string) {
	if p.Alloc == nil || p.Driver == translate.DriverMock {
		return nil
	}
	for name, a := range p.Seen.Allocs {
		names = append(names, agentapi.ContainerName(a.ID, translate.TaskName(name)))
	}
	for _, task := range podview.Tasks(p.Alloc) {
		if name := agentapi.ContainerName(p.Alloc.ID, task); !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// SetRecords completes a pass that has its marks. It adds the state and the size of the containers, and the pod's
// address if only the agent has reported it. reported is false if the agent has sent no records yet.
func (p *Pass) SetRecords(runs map[string]agentapi.Run, reported bool) {
	p.Seen.Runs, p.Seen.Reported = runs, reported
	p.SetOutputs(p.Marks.Outputs)
	p.SetSize(p.Marks.Size)
	if p.Alloc == nil {
		return
	}
	a, address := *p.Alloc, p.Containers.Address()
	n := ptr.Deref(a.NetworkStatus, api.AllocNetworkStatus{})
	missing := n.Address == "" && (a.NetworkStatus != nil || a.ClientStatus == api.AllocClientStatusPending)
	if address == "" && missing && !p.KnowsAddress() {
		address = p.Containers.FirstAddress()
	}
	if kept := p.Admitted.Address; kept.IsValid() && address+n.Address != "" {
		address = kept.String() // the guest does not use the one from CNI
	}
	if address != "" && address != n.Address {
		a.NetworkStatus, p.Alloc = &api.AllocNetworkStatus{Address: address, DNS: n.DNS}, &a
	}
}

// SetOutputs gives the containers their termination messages.
func (p *Pass) SetOutputs(outputs map[string]podview.Output) {
	p.Seen.Outputs = outputs
	p.Containers = podview.Of(p.Seen)
}

// TaskRuns picks the records of an allocation's containers, and returns them by task.
func TaskRuns(a *api.Allocation, byName map[string]agentapi.Run) map[string]agentapi.Run {
	out := map[string]agentapi.Run{}
	for _, task := range podview.Tasks(a) {
		if r, ok := byName[agentapi.ContainerName(a.ID, task)]; ok {
			out[task] = r
		}
	}
	return out
}
