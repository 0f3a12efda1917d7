package pass

import (
	"cmp"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podclaims"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podsize"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Timeout limits one reconcile pass for a pod. Without it, a pass would block its worker when Nomad stops
// answering, until the kernel closes the connection.
const Timeout = time.Minute

// Pass is a snapshot of a pod, its Nomad job and its client. [New] and [Pass.SetRecords] make it.
type Pass struct {
	Pod *corev1.Pod
	Now time.Time
	// Entry has the pod's jobs and allocations.
	Entry allocs.Entry
	// Registered is true if Nomad has the pod's job.
	Registered bool
	// Alloc is the pod's allocation, or nil if there is none.
	Alloc *api.Allocation
	// Admitted is what the pod was admitted with. If the pod has a job, Pod and Profile agree with it.
	Admitted admission.Record
	// Current is the pod with its current annotations.
	Current *corev1.Pod
	// Profile describes the pod's virtual node.
	Profile translate.NodeProfile
	// Driver is the Nomad task driver of the pod's containers.
	Driver string
	// Containers is the view of the containers, and Seen its input.
	Containers podview.View
	Seen       podview.Input
	Client     Client
	Marks      Marks
	// Lost is true if Nomad has given up an allocation of the pod. Its containers may still run.
	Lost bool
	// Surplus is true if Nomad has placed the new pod on a client that is full.
	Surplus bool
	// Pressured is true if Nomad has placed the new pod on a client that has disk pressure.
	Pressured bool

	// The steps add their results for the pod's status here. No verdict depends on them.

	Ephemeral map[string]translate.EphemeralFacts
	Resize    podsize.State
	// Disrupted is true while a step ends the pod for a disruption.
	Disrupted bool
}

// Client is the Nomad client of a pod's allocation. It is zero if there is no allocation.
type Client struct {
	nomadclients.ClientInfo
	// Gone is true if Nomad certainly does not have the client any more.
	Gone bool
	// ExpectsAgent is true if the client has an agent as far as Nomad knows, even if it is unreachable.
	ExpectsAgent bool
	// Connected is true if the agent's records are current.
	Connected bool
	// Address is the one for the pod's status.
	Address string
}

// Marks is what a leader remembers of a pod's earlier passes. A new leader has none. It then repeats some work or
// waits longer, but fails no pod for that.
type Marks struct {
	// Registered is when this leader began to register the job.
	Registered time.Time
	// Disruption can be newer than the cached status.
	Disruption Cause
	// Shortage is the message for the pod's eviction from a full disk.
	Shortage string
	// LostPolicy is the message for a pod that a policy has come to select, which its client does not enforce.
	LostPolicy string
	// Withdrawal is the last one, which may be that of an earlier job.
	Withdrawal  Withdrawal
	MachineType MachineType
	// Expired is true if activeDeadlineSeconds is exceeded.
	Expired bool
	// ExitPending is since when the details of an exit are missing, and Unrecorded since when the agent has no record.
	ExitPending, Unrecorded time.Time
	// Outputs has the termination messages that were read, by task. The map never changes.
	Outputs map[string]podview.Output
	Size    AllocatedSize
	// Image is the state of a VM whose disk image is not complete.
	Image *corev1.ContainerStateWaiting
}

// PodAlloc returns the allocation that runs the pod. It looks for the allocation ID from the pod's status, and falls
// back to the oldest allocation.
func PodAlloc(pod *corev1.Pod, entry allocs.Entry) *api.Allocation {
	id := translate.AllocID(&pod.Status)
	for _, a := range entry.Allocs {
		if a.ID == id {
			return a
		}
	}
	if len(entry.Allocs) > 0 {
		return entry.Allocs[0]
	}
	return nil
}

func (p *Pass) AnyStarted() bool { return p.Containers.Any((*podview.Container).HasStarted) }

// MayHaveRun reports whether the pod's allocation may have used its volumes.
func (p *Pass) MayHaveRun() bool {
	return p.AnyStarted() || !podclaims.NeedsFiles(p.Entry.Job, p.Driver == translate.DriverQemu)
}

// FailedToStart reports whether the allocation has ended with a start failure before any container of the pod has run.
func (p *Pass) FailedToStart() bool {
	return p.Containers.Any((*podview.Container).StartFailed) && p.Alloc.ClientTerminalStatus() &&
		!p.Containers.Any((*podview.Container).MayHaveStarted)
}

// Unconfirmed reports whether it is unknown if the pod's containers run.
func (p *Pass) Unconfirmed() bool {
	return p.Alloc != nil && p.Alloc.ClientStatus == api.AllocClientStatusUnknown
}

// Ending reports whether the pod is terminating or has ended. Its ephemeral containers must then end, too.
func (p *Pass) Ending() bool {
	return p.Pod.DeletionTimestamp != nil || podview.Finished(p.Pod) || p.Entry.Job.ID == "" || p.Entry.Job.Stopped ||
		p.Alloc != nil && p.Alloc.ClientTerminalStatus()
}

// VMWaits reports whether the pod's qemu is waiting for the agent to start the VM, for example because the disk image
// is still being downloaded. A waiting qemu ignores a graceful shutdown, so the caller must kill it.
func (p *Pass) VMWaits() bool {
	waits := func(k *podview.Container) bool {
		return k.Run.Started.IsZero() || k.Run.Sleeper != "" || k.Run.Rebooted
	}
	return p.Driver == translate.DriverQemu && p.Seen.Reported && p.Containers.Any(waits)
}

// AgentPod returns the value that identifies the pod in requests to the agent.
func (p *Pass) AgentPod() agents.Pod {
	host := p.Pod.Spec.HostNetwork || p.Profile.Network == translate.NetworkHost
	return agents.Pod{Client: p.Alloc.NodeID, Allocation: p.Alloc.ID, HostNetwork: host}
}

// KnowsAddress reports whether the pod's status has the current address of its allocation, if there is one.
func (p *Pass) KnowsAddress() bool {
	s := &p.Pod.Status
	differs := func(k *podview.Container) bool { return k.Run.Running() && cmp.Or(k.Run.Address, s.PodIP) != s.PodIP }
	return translate.AllocID(s) == p.Alloc.ID && (s.PodIP != "" || p.Driver == translate.DriverMock) &&
		!slices.ContainsFunc(p.Containers, differs)
}

// LacksNetwork reports whether the pass needs a network status that Nomad's list has omitted. Reading it costs a
// request, so the pod's status replaces it if possible. A VM also needs its name servers.
func (p *Pass) LacksNetwork() bool {
	a := p.Alloc
	return a != nil && a.NetworkStatus == nil && !p.AgentPod().HostNetwork &&
		(a.ClientStatus == api.AllocClientStatusRunning || a.ClientStatus == api.AllocClientStatusUnknown) &&
		(p.Driver == translate.DriverQemu || !p.KnowsAddress())
}

// ContainersOf returns the pod's init containers and containers, in this order.
func ContainersOf(pod *corev1.Pod) []*corev1.Container {
	out := make([]*corev1.Container, 0, len(pod.Spec.InitContainers)+len(pod.Spec.Containers))
	for _, list := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range list {
			out = append(out, &list[i])
		}
	}
	return out
}

// DeletedByForce reports whether a pod is gone, or is kept only by its finalizers.
func DeletedByForce(pod *corev1.Pod) bool {
	return pod.DeletionGracePeriodSeconds != nil && *pod.DeletionGracePeriodSeconds == 0
}

// LostAllocation reports whether Nomad lacks the allocation of an unfinished pod. It can still have the job: garbage
// collection takes the allocation of a lost client first, and a snapshot can be from before the placement.
func LostAllocation(pod *corev1.Pod, entry allocs.Entry) bool {
	id := translate.AllocID(&pod.Status)
	own := func(a *api.Allocation) bool { return a.ID == id }
	return id != "" && !podview.Finished(pod) && !slices.ContainsFunc(entry.Allocs, own)
}

func Truncate(s string, n int) string {
	if len(s) <= n {
		return s
	}
	return s[:n] + " ..."
}

// ReportsOutdated reports whether a container may have started since the agent's last report.
func (p *Pass) ReportsOutdated() bool {
	return p.Driver != translate.DriverMock && !p.Alloc.ClientTerminalStatus() && p.Client.ExpectsAgent &&
		!p.Client.Connected
}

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
