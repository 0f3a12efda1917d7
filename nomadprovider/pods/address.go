package pods

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podaddress"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmaddress"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// This file connects the controller to package podaddress. Each change of the root volume's address requeues the pod.

const reasonNoAddress = "FailedAddress"

// admitAddress adds the address that a VM keeps to the pass and to its new job. It returns false if the pod must wait.
func (c *Controller) admitAddress(ctx context.Context, p *pass, job *api.Job) (ready bool, err error) {
	claim := podaddress.Claim(p.pod)
	if claim == "" || p.driver != translate.DriverQemu {
		return true, nil
	}
	pv := c.objects.Volume(p.pod, claim)
	if pv == nil {
		return false, nil
	}
	state := vmaddress.Of(pv)
	// In a pool, the job's constraint finds a current client for a VM that has its address already.
	if agentversion.Version(p.profile.Agent).Lacks(agentversion.KeptAddress) &&
		(p.profile.Client != "" || !state.Address.IsValid()) {
		c.waitForClients(p.pod.UID)
		return false, c.reportWaiting(ctx, p, reasonCreating, "the VM cannot keep its address: an agent of Node "+
			p.pod.Spec.NodeName+" is of an earlier release: upgrade the package on its Nomad clients")
	}
	pending, err := podaddress.Ask(ctx, c.Kube, pv)
	if pending == "" {
		p.admitted.Address = state.Address
		return true, admission.SetAddress(job, state.Address)
	}
	if !apierrors.IsConflict(err) {
		c.recordSyncError(p.pod, err)
	}
	if state.Refused != "" {
		c.once.Event(p.pod, podevents.Client, corev1.EventTypeWarning, reasonNoAddress, pending)
	}
	return false, errors.Join(err, c.reportWaiting(ctx, p, reasonCreating, pending))
}

// keptAddress returns the address that a VM was admitted with. Without a job, only the pod's status has it.
func (c *Controller) keptAddress(pod *corev1.Pod) netip.Addr {
	entry, registered := c.jobs.Get(pod.UID)
	if a, _ := netip.ParseAddr(pod.Status.PodIP); !registered && vmaddress.Valid(a) && podaddress.Claim(pod) != "" {
		return a
	}
	return c.admitted(pod, entry.Job).Address
}

// routeAddress brings the address of a VM to its allocation, once that has the reservation.
func (c *Controller) routeAddress(ctx context.Context, p *pass) error {
	address := p.admitted.Address
	if !address.IsValid() || p.alloc == nil || p.alloc.ClientTerminalStatus() || !c.objects.Watch(c.runCtx, p.pod) {
		return nil
	}
	pv := c.objects.Volume(p.pod, podaddress.Claim(p.pod))
	switch holder, _ := c.Ledger.Get(p.pod.UID); {
	case pv == nil || holder.Allocation != p.alloc.ID:
		return nil
	case vmaddress.Of(pv).Address == address:
		return podaddress.Route(ctx, c.Kube, pv, address, vmaddress.User{
			Client: p.alloc.NodeID, Allocation: p.alloc.ID, Created: time.Unix(0, p.alloc.CreateTime).Unix(),
		})
	case !p.anyStarted():
		return c.withdraw(ctx, p)
	}
	return fmt.Errorf("the VM is unreachable, because PersistentVolume %s no longer has its address %s: delete the pod",
		pv.Name, address)
}
