package pods

import (
	"context"
	"errors"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podaddress"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmaddress"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// This file connects the controller to package podaddress. Each change of the root volume's address requeues the pod.

const reasonNoAddress = "FailedAddress"

// admitAddress adds the address that a VM keeps to the pass and to its new job. It returns false if the pod must wait.
func (sr *starter) admitAddress(ctx context.Context, p *pass.Pass, job *api.Job) (ready bool, err error) {
	claim := podaddress.Claim(p.Pod)
	if claim == "" || p.Driver != translate.DriverQemu {
		return true, nil
	}
	pv := sr.objects.Volume(p.Pod, claim)
	if pv == nil {
		return false, nil
	}
	state := vmaddress.Of(pv)
	// In a pool, the job's constraint finds a current client for a VM that has its address already.
	if agentversion.Version(p.Profile.Agent).Lacks(agentversion.KeptAddress) &&
		(p.Profile.Client != "" || !state.Address.IsValid()) {
		sr.queue.waitForClients(p.Pod.UID)
		return false, sr.status.ReportWaiting(ctx, p, pass.ReasonCreating, "the VM cannot keep its address: an agent of Node "+
			p.Pod.Spec.NodeName+" is of an earlier release: upgrade the package on its Nomad clients")
	}
	pending, err := podaddress.Ask(ctx, sr.kube, pv)
	if pending == "" {
		p.Admitted.Address = state.Address
		return true, admission.SetAddress(job, state.Address)
	}
	if !apierrors.IsConflict(err) {
		sr.status.RecordSyncError(p.Pod, err)
	}
	if state.Refused != "" {
		sr.once.Event(p.Pod, podevents.Client, corev1.EventTypeWarning, reasonNoAddress, pending)
	}
	return false, errors.Join(err, sr.status.ReportWaiting(ctx, p, pass.ReasonCreating, pending))
}
