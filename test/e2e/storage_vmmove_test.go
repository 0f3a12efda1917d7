package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
)

// drainFully drains a client with its system jobs, and calls meanwhile before the client is eligible again.
func (f fleet) drainFully(t *testing.T, client string, meanwhile func()) {
	t.Helper()
	id := f.clientID(t, client)
	_, err := f.nomad.Nodes().UpdateDrain(id, &api.DrainSpec{Deadline: time.Hour}, false, nil)
	must(t, err)
	defer func() { _, err := f.nomad.Nodes().UpdateDrain(id, nil, true, nil); must(t, err) }()
	meanwhile()
}

// A drain moves a VM with its memory, and another one brings it back. Its next pod always exists already, and waits
// although the claim is ReadWriteMany. The first pod has the machine of an earlier release.
//
//test:lane e2e-storage
func TestStorageVMMoves(t *testing.T) {
	s := newStorage(t)
	s.lab(t)
	w := s.writers(t)
	defer s.describeIfFailed(t, w.ns)
	createRuntimeClass(t, kube, tapClass)
	sharedClaim(t, w.ns, "root", corev1.ReadWriteMany)
	opts := []option{suspending, func(p *corev1.Pod) {
		p.Spec.RuntimeClassName, p.Spec.Containers[0].Image = new(tapClass), devcluster.VMImagePath
		p.Spec.RestartPolicy = corev1.RestartPolicyAlways
	}}
	vm := bootVM(t, w.ns, "first", opts[0], opts[1], definition("1"))
	home, boot := clientOf(vm), inGuest(t, vm, readBoot)
	move := func(name, reason, text string) (resumed bool) {
		inGuest(t, vm, fmt.Sprintf(writeNote, name))
		next, from := create(t, kube, w.ns, vmPod(name, opts...)), clientOf(vm)
		w.held(next, "is a VM's disk and in use by pod "+w.ns+"/"+vm.Name)
		s.drainFully(t, from, func() { vm = await(t, kube, next, 2*time.Minute, "ready", ready) })
		if why, err := findEvent(t, kube, vm, "FailedResume", ""); err == nil && reason != "FailedResume" {
			t.Fatal(why)
		}
		awaitEventWith(t, kube, vm, reason, text)
		if got := inGuest(t, vm, readNote); got != name || clientOf(vm) == from {
			t.Errorf("after the drain of %s: the VM is on %s, and its disk has %q, want %q", from, clientOf(vm), got, name)
		}
		eventually(t, time.Minute, "the guest answers at its new address", func() error {
			_, err := page("http://" + vm.Status.PodIP + ":8080/")
			return err
		})
		return inGuest(t, vm, readBoot) == boot
	}
	if !move("away", "Resumed", "") {
		t.Fatal("the guest has booted")
	}
	if *longTests {
		away := clientOf(vm)
		if !move("back", "Resumed", "") || clientOf(vm) != home {
			t.Fatal("the guest has not come back with its memory")
		}
		setModel := func(model string) {
			_, err := nomad.Nodes().Meta().Apply(&api.NodeMetaApplyRequest{
				NodeID: s.clientID(t, away), Meta: map[string]*string{vmdefinition.CPUMeta: &model},
			}, nil)
			must(t, err)
		}
		setModel("Nehalem")
		defer setModel("max")
		if move("other-cpu", "FailedResume", "the CPU model was") {
			t.Error("the guest has resumed on another CPU")
		}
	}
	remove(t, kube, vm, new(int64(0)))
}

// A drain frees a volume before it stops the agent, also if the pod uses up its grace period.
//
//test:lane e2e-storage
func TestStorageWritersDrain(t *testing.T) {
	long(t)
	s := newStorage(t)
	s.lab(t)
	w := s.writers(t)
	defer s.describeIfFailed(t, w.ns)
	sharedClaim(t, w.ns, "data", corev1.ReadWriteOnce)
	old := w.ready(w.create("old", "data", func(p *corev1.Pod) { p.Spec.Containers[0].Command[2] = "sleep 1d & wait" }))
	s.drainFully(t, clientOf(old), func() {
		awaitGone(t, kube, old, time.Minute)
		w.ready(w.create("next", "data"))
	})
}
