package e2e

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// A container and a VM of a release keep running through the upgrade, and new pods find what they have stored.
//
//test:lane e2e-upgrade
func TestUpgradeFromRelease(t *testing.T) {
	needSuspendingRelease(t)
	u := newReleasedCluster(t, func(o *devcluster.Options) { o.VMImage = !*sharedCluster })
	s := storage{fleet{u.testCluster}}
	s.replaceShared(t)
	disk := s.newDisk(t, newClaim("data", "1Mi"))
	createClaim(t, disk.ns, newClaim("root", "64Mi"))
	old := disk.use("old", restartable)
	disk.expect(old, "echo before >file", "")
	vm := bootVM(t, disk.ns, "vm", suspending)
	const state = readBoot + " /file"
	guest := inGuest(t, vm, "echo before >/file; "+state)

	u.install("*")
	u.restartAgent()
	must(t, s.Stop(t.Context(), devcluster.NomadKubelet))
	s.start(t, devcluster.NomadKubelet)
	// The new leader has seen the old pods when it has started another one.
	await(t, kube, create(t, kube, disk.ns, pod("first", obedient)), time.Minute, "ready", ready)
	disk.expect(old, "echo during >>file; cat file", "before during")
	if got := inGuest(t, vm, state); got != guest {
		t.Errorf("the running VM: got %q, want %q", got, guest)
	}
	for _, was := range []*corev1.Pod{old, vm} {
		now := await(t, kube, was, time.Minute, "ready", ready)
		got, want := now.Status.ContainerStatuses[0], was.Status.ContainerStatuses[0]
		if got.RestartCount != 0 || got.ContainerID != want.ContainerID {
			t.Errorf("pod %s has restarted: got %+v, want %+v", was.Name, got, want)
		}
	}

	disk.end(old)
	deleteVM(t, vm)
	disk.expect(disk.use("new"), "cat file", "before during")
	if got := inGuest(t, bootVM(t, disk.ns, "resumed", suspending), state); got != guest {
		t.Errorf("the resumed VM: got %q, want %q", got, guest)
	}
}
