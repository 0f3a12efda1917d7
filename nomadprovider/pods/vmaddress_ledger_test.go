package pods

import (
	"net/netip"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Nomad has lost the Variable of a running VM. A new leader must reserve its address again, as it does its disk.
func TestAddressWithoutRecord(t *testing.T) {
	r := newClaimFixture(t)
	address := netip.MustParseAddr("10.77.9.6")
	vm := r.createWithClaim("first", true, false)
	vm.Status.PodIP = address.String()
	vm.Status.ContainerStatuses = []corev1.ContainerStatus{{ContainerID: translate.ContainerID("first", "web")}}
	job := r.addJob(vm.UID, "ns/first").Job
	job.Admission = `{"driver": "qemu", "address": "10.77.9.6"}`
	job.ModifyIndex++
	r.jobs.Registered(vm.UID, job)
	r.place(vm.UID, "x", "running")
	r.reloadLedger()
	if got := r.observer.admitted(vm, job).Address; got != address {
		t.Fatalf("the VM was admitted with %s", got)
	}
	h, _ := r.Ledger.Get(vm.UID)
	if h.Allocation == "" || !h.VM {
		t.Fatalf("the VM has no reservation: %+v", h)
	}
	other := reservation.Holder{UID: "second", VM: true, Uses: []reservation.Use{reservation.UseOfAddress(address)}}
	if !r.Ledger.Check(other).Wait {
		t.Errorf("a second VM may start with %s, because the first has only %+v", address, h.Uses)
	}
}
