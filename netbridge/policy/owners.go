package policy

import (
	"net/netip"

	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policycompile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policytable"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/ipam"
)

const modes = policytable.Open | policytable.Checked

// ofAllPods are the compiler's flags that also count for a pod that is not confined.
const ofAllPods = modes | policytable.LimitsEgress | policytable.ServesDNS

// local is an assigned address of this client.
type local struct {
	ipam.Entry
	// job is zero until Nomad answers.
	job job
	// had is what the kernel has for the address.
	had policytable.Flags
}

// uid is empty unless the job is that of a pod.
func (l local) uid() types.UID {
	if match := podJob.FindStringSubmatch(l.job.id); match != nil {
		return types.UID(match[1])
	}
	return ""
}

// flags changes what the job decides, and keeps the rest.
func (l local) flags() policytable.Flags {
	flags := l.had
	if l.job.confined {
		flags = flags&^policytable.Exempt | policytable.Confined
	} else if l.job.id != "" {
		flags = flags&ofAllPods | policytable.Exempt
	}
	if l.job.id != "" && l.uid() == "" {
		flags = flags&^modes | policytable.Open // an ordinary Nomad job
	}
	return flags
}

// identify finds the pod of each address. It isolates the local pods in the gate, and returns those that the compiler
// may let in again.
func (s *snapshot) identify(locals []local, gate policytable.Gate) policycompile.Input {
	in := policycompile.Input{Owners: map[netip.Addr]*policycompile.Pod{}, Namespaces: s.namespaces}
	byUID, disputed, tied := map[types.UID]*policycompile.Pod{}, map[netip.Addr]bool{}, map[netip.Addr]bool{}
	for _, l := range locals {
		byUID[l.uid()] = nil
	}
	for _, pods := range s.pods {
		for _, pod := range pods {
			if _, wanted := byUID[pod.UID]; wanted {
				byUID[pod.UID] = pod
			}
			if !pod.Address.IsValid() || pod.HostNetwork {
				continue
			}
			// The status of a pod that has ended can still have its address. The pod that has started last has it now.
			if other := in.Owners[pod.Address]; other != nil {
				if disputed[pod.Address] = true; pod.Started < other.Started {
					continue
				}
				tied[pod.Address] = pod.Started == other.Started
			}
			in.Owners[pod.Address] = pod
		}
	}
	for address, tie := range tied {
		if tie {
			delete(in.Owners, address)
		}
	}

	for _, l := range locals {
		pod, byStatus := byUID[l.uid()], in.Owners[l.Address]
		delete(in.Owners, l.Address)
		if l.job.id == "" && l.had&modes != 0 {
			pod = byStatus // an earlier release has let it in, and has left no [jobFile]
		}
		if pod == nil && l.uid() == "" && gate[l.Address]&policytable.Open != 0 {
			continue // an ordinary Nomad job
		}
		gate[l.Address] &= policytable.Exempt | policytable.Confined
		// While another pod's status has the address, other machines could give this pod the rights of that one.
		if pod != nil && !disputed[l.Address] && (byStatus == nil || byStatus == pod) {
			in.Owners[l.Address], in.Local = pod, append(in.Local, l.Address)
		}
	}
	return in
}
