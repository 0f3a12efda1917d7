package node

import (
	"cmp"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// defaultMHzPerCore is used while no client is known.
const defaultMHzPerCore = 1000

// poolSummary has the totals for all clients of a pool.
type poolSummary struct {
	// needsPause is [translate.NodeProfile.PauseContainers].
	needsPause bool
	// members counts all clients. ready counts the clients that can run pods.
	members, ready int
	// down counts the clients that Nomad has given up.
	down int
	// mhzPerCore is the highest MHz per CPU core among the clients.
	mhzPerCore  int
	capacity    corev1.ResourceList
	allocatable corev1.ResourceList
	// nomad is the lowest Nomad version among the ready clients.
	nomad string
	// agent is the lowest version among the agents of the ready clients, or 0.
	agent int
	// newestAgent is the highest version among the agents of all clients, or 0.
	newestAgent int
	// vmDefinition is the lowest among the ready clients with qemu, and newestVMDefinition the highest among all clients.
	vmDefinition, newestVMDefinition int
	// qemu is the number of ready clients that have the qemu driver and whose VM accelerator is known. kvm is the
	// number of those clients whose accelerator is KVM.
	qemu, kvm int
	// sample is the first ready client, or the first client if none is ready. The Node reports this client's values
	// for fields that cannot be summed, such as the kernel version.
	sample nomadclients.ClientInfo
	// arch is the result of [commonArch].
	arch string
	// clients has all members.
	clients []nomadclients.ClientInfo
}

// summarize adds up the resources and features of a pool's clients.
func summarize(clients []nomadclients.ClientInfo, pool string, datacenters []string, podsPerClient int) poolSummary {
	s, ready := features(clients, pool, datacenters)
	s.addResources(ready, podsPerClient)
	return s
}

// features is [summarize] without the resources. It also returns the ready clients.
func features(clients []nomadclients.ClientInfo, pool string, datacenters []string) (
	s poolSummary, ready []nomadclients.ClientInfo,
) {
	s.mhzPerCore = defaultMHzPerCore
	mhzPerCore := int64(0)
	for _, c := range clients {
		if !nomadclients.InPool(c.Pool, c.Datacenter, pool, datacenters) {
			continue
		}
		s.clients = append(s.clients, c)
		if s.members++; c.Status == api.NodeStatusDown {
			s.down++
		}
		if c.Cores > 0 {
			mhzPerCore = max(mhzPerCore, (c.MHz+c.Cores-1)/c.Cores)
		}
		if s.members == 1 {
			s.sample = c
		}
		agent := int(agentversion.Parse(c.Agent))
		s.newestAgent = max(s.newestAgent, agent)
		definition := vmdefinition.OfClient(agent, c.Meta)
		s.newestVMDefinition = max(s.newestVMDefinition, definition)
		if !c.Ready() {
			continue
		}
		if c.QEMU {
			s.vmDefinition = min(cmp.Or(s.vmDefinition, definition), definition)
		}
		if len(ready) == 0 {
			s.sample = c
		}
		ready = append(ready, c)
		s.nomad = translate.LowestNomad(s.nomad, c.NomadVersion)
		s.needsPause = s.needsPause || c.NeedsPauseContainers()
		if agent > 0 && (s.agent == 0 || agent < s.agent) {
			s.agent = agent
		}
		if c.QEMU && c.Accelerator != "" {
			s.qemu++
			if c.Accelerator == translate.AcceleratorKVM {
				s.kvm++
			}
		}
	}
	s.ready, s.arch = len(ready), cmp.Or(commonArch(s.clients, ""), s.sample.Arch)
	if mhzPerCore > 0 {
		s.mhzPerCore = int(mhzPerCore)
	}
	return s, ready
}

// kvmLabel returns the value of the label nomad-kubelet.io/kvm, or empty if unknown.
func (s *poolSummary) kvmLabel() string {
	switch {
	case s.qemu == 0:
		return ""
	case s.kvm == 0:
		return "false"
	case s.kvm < s.qemu:
		return "some"
	}
	return "true"
}

// addResources sets capacity and allocatable to the sum of the ready clients.
func (s *poolSummary) addResources(ready []nomadclients.ClientInfo, podsPerClient int) {
	var mhz, freeMHz, mem, freeMem, disk, freeDisk, pods int64
	devs := map[string]int64{}
	for _, c := range ready {
		pods += int64(c.MostPods(podsPerClient, 1)) // the agent has an allocation
		mhz += c.MHz
		freeMHz += max(0, c.MHz-c.ReservedMHz)
		mem += c.MemoryMB
		freeMem += max(0, c.MemoryMB-c.ReservedMemoryMB)
		disk += c.DiskMB
		freeDisk += max(0, c.DiskMB-c.ReservedDiskMB)
		for name, n := range c.Devices {
			devs[name] += n
		}
	}
	s.capacity = s.resourceList(mhz, mem, disk, pods, devs)
	s.allocatable = s.resourceList(freeMHz, freeMem, freeDisk, pods, devs)
}

// resourceList returns the amounts as Kubernetes resources. It converts MHz to cores with mhzPerCore. The CPU requests
// of pods use the same factor.
func (s *poolSummary) resourceList(mhz, memMB, diskMB, pods int64, devs map[string]int64) corev1.ResourceList {
	const mib = 1 << 20
	l := corev1.ResourceList{
		corev1.ResourceCPU:              *resource.NewMilliQuantity(mhz*1000/int64(s.mhzPerCore), resource.DecimalSI),
		corev1.ResourceMemory:           *resource.NewQuantity(memMB*mib, resource.BinarySI),
		corev1.ResourceEphemeralStorage: *resource.NewQuantity(diskMB*mib, resource.BinarySI),
		corev1.ResourcePods:             *resource.NewQuantity(pods, resource.DecimalSI),
	}
	for name, n := range devs {
		l[corev1.ResourceName(name)] = *resource.NewQuantity(n, resource.DecimalSI)
	}
	return l
}
