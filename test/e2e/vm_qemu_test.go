package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// upgradableQemu returns a function that gives the qemu 10 of Debian 13 to all clients of the next cluster.
func upgradableQemu(t *testing.T) (upgrade func()) {
	get, first := exec.Command("sh", testbed.Root+"/test/e2e/testdata/newqemu.sh"), t.TempDir()
	get.Dir = filepath.Join(testbed.Cache, "qemu-trixie")
	must(t, os.MkdirAll(get.Dir, 0o755))
	if out, err := get.CombinedOutput(); err != nil {
		t.Fatalf("get qemu: %v: %s", err, out)
	}
	t.Setenv("PATH", first+":"+os.Getenv("PATH"))
	return func() {
		must(t, os.Symlink(get.Dir+"/qemu", first+"/qemu-system-x86_64"))
		eventually(t, time.Minute, "Nomad has found the new qemu", func() error {
			clients, _, err := nomad.Nodes().List(nil)
			for _, c := range clients {
				if version := c.Drivers["qemu"].Attributes["driver.qemu.version"]; !strings.HasPrefix(version, "10.") {
					return fmt.Errorf("client %s has version %s", c.Name, version)
				}
			}
			return err
		})
	}
}

// keepsMemory suspends a VM, calls upgrade, and then resumes and suspends the VM twice.
func keepsMemory(t *testing.T, ns string, upgrade func(), opts ...option) {
	opts = append(opts, suspending)
	vm := bootVM(t, ns, "old", opts...)
	boot := inGuest(t, vm, readBoot)
	deleteVM(t, vm)
	upgrade()
	for _, policy := range []corev1.RestartPolicy{corev1.RestartPolicyNever, corev1.RestartPolicyAlways} {
		begin := time.Now()
		vm = bootVM(t, ns, strings.ToLower(string(policy)), append(opts, restart(policy))...)
		if inGuest(t, vm, readBoot) != boot {
			t.Fatal("the guest has booted: ", awaitEvent(t, kube, vm, "FailedResume"))
		}
		t.Logf("ready after %.1f s: %s", time.Since(begin).Seconds(), awaitEvent(t, kube, vm, "MachineTypeKept"))
		if got := inGuest(t, vm, fmt.Sprintf(writeNote, vm.Name)+"; "+readNote+"; echo hello >/dev/console"); got != vm.Name {
			t.Errorf("the disk has %q, want %q", got, vm.Name)
		}
		eventually(t, 20*time.Second, "the log has the console", func() error {
			if got := logs(t, kube, vm, &corev1.PodLogOptions{}); !strings.Contains(got, "hello") {
				return fmt.Errorf("got %q", got)
			}
			return nil
		})
		if s := status(vm, "c"); s.RestartCount != 0 || s.LastTerminationState.Terminated != nil {
			t.Errorf("the first job shows in the status: %s", describe(vm))
		}
		deleteVM(t, vm)
	}
}

// The memory that a release has saved outlasts an upgrade of qemu by major versions.
//
//test:lane upgrade-from
func TestQemuUpgrade(t *testing.T) {
	needSuspendingRelease(t)
	upgradeQemu := upgradableQemu(t)
	u := newReleasedCluster(t, func(o *devcluster.Options) { o.VMImage = !*sharedCluster })
	storage{fleet{u.testCluster}}.replaceShared(t)
	ns := namespace(t, kube)
	createClaim(t, ns, newClaim("root", "64Mi"))
	keepsMemory(t, ns, func() {
		upgradeQemu()
		u.install("*")
		u.restartAgent()
		must(t, u.Stop(t.Context(), devcluster.NomadKubelet))
		u.start(t, devcluster.NomadKubelet)
	})
}

// So does a memory on shared storage, which the pod's second job must mount again.
//
//test:lane e2e-storage
func TestQemuUpgradeWithSharedVolume(t *testing.T) {
	long(t)
	upgradeQemu := upgradableQemu(t)
	s := storage{fleet{newTestCluster(t, storageOptions)}}
	s.replaceShared(t)
	s.startLab(t)
	ns := namespace(t, kube)
	defer s.describeIfFailed(t, ns)
	createRuntimeClass(t, kube, tapClass)
	s.sharedClaim(t, ns, "root", corev1.ReadWriteMany)
	keepsMemory(t, ns, upgradeQemu, func(p *corev1.Pod) {
		p.Spec.RuntimeClassName, p.Spec.Containers[0].Command = new(tapClass), []string{"sleep", "1d"}
	})
}
