package host

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/kvmtest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// askQemu returns the answer of the only qemu's text monitor.
func askQemu(t *testing.T, command string) string {
	t.Helper()
	return run(t, onVM(`cd /proc/$(pgrep ^qemu-system)/cwd; perl -MIO::Socket::UNIX -e '
		$s = IO::Socket::UNIX->new("../../../mon.sock") or die; $/ = "(qemu) "; <$s>; print $s "`+command+`\n"; print scalar <$s>'`)...)
}

// checkThirdMachine checks the only VM, which has asked for the flags of Hyper-V.
func checkThirdMachine(t *testing.T, pod string) {
	t.Helper()
	for property, want := range map[string]string{"hv-time": "true", "hv-stimer": "true", "pmu": "false", "svm": "false"} {
		if got := askQemu(t, "qom-get /machine/unattached/device[0] "+property); !strings.Contains(got, "\n"+want) {
			t.Errorf("the CPU's %s: got %q, want %s", property, got, want)
		}
	}
	awaitOnVM(t, "the kernel has moved the guest's packets",
		`awk '$1 > 0 { print "ran" }' $(dirname $(grep -l ^vhost- /proc/$(pgrep ^qemu-system)/task/*/comm))/schedstat`, "ran")
	awaitOutput(t, "0", "exec", pod, "--", "sh", "-c", "grep -cw svm /proc/cpuinfo; true")
}

// createGuest creates a VM with the root volume of a name, and that volume if it is the first.
func (s *site) createGuest(t *testing.T, name, volume string) {
	t.Helper()
	with, parts := *s, "guest"
	if with.manifest = strings.ReplaceAll(s.manifest, "VOLUME", volume); name == volume {
		parts += ",guest-claim"
	}
	with.create(t, name, parts)
}

// testOtherCPU cuts the client's power, and starts it with a CPU of another model that lacks popcnt. The volume "first"
// has a memory of the model max.
func (s *site) testOtherCPU(t *testing.T) {
	run(t, "nomad", "node", "meta", "apply", "-node-id", s.client(t).ID, vmdefinition.CPUMeta+"=qemu64")
	until(t, "the servers know the model", func() error {
		if model := s.client(t).Meta[vmdefinition.CPUMeta]; model != "qemu64" {
			return errors.New("got " + model)
		}
		return nil
	})
	s.createGuest(t, "common", "common")
	s.await(t, "guest-common", "is ready", isReady)
	awaitOutput(t, "common", "exec", "guest-common", "--", "sh", "-c", "echo common | tee /dev/note")
	run(t, "kubectl", "delete", "pod", "guest-common")
	awaitEvent(t, "guest-common", "Suspended")

	s.createGuest(t, "writer", "writer")
	s.await(t, "guest-writer", "is ready", isReady)
	before := kvmtest.In(s.client(t).Meta)
	run(t, onVM("sync")...) // Nomad's own state
	run(t, "kubectl", "exec", "guest-writer", "--", "sh", "-c", "echo synced | dd of=/dev/vda bs=1M seek=40 conv=fsync")
	s.bootID = s.powerCycle(t, "-cpu", "qemu64,+npt,model=108")
	until(t, "KVM is tested again", func() error {
		if now := kvmtest.In(s.client(t).Meta); now.State == before.State || now.Result != translate.AcceleratorKVM {
			return fmt.Errorf("got %+v after %+v", now, before)
		}
		return nil
	})
	awaitOutput(t, "synced", "exec", "guest-writer", "--", "sh", "-c",
		"dd if=/dev/vda bs=4k skip=10240 count=1 2>/dev/null | head -n 1")
	run(t, "kubectl", "delete", "pod", "guest-writer", "--grace-period=1")

	s.createGuest(t, "moved", "common")
	awaitEvent(t, "guest-moved", "Resumed")
	checkUsesKVM(t)
	awaitOutput(t, "common", "exec", "guest-moved", "--", "cat", "/dev/note")
	s.createGuest(t, "unfit", "first")
	awaitEvent(t, "guest-unfit", "FailedResume")
	if events := run(t, "kubectl", "get", "events"); !strings.Contains(events, "lacks features that it had: popcnt") {
		t.Errorf("no event names the feature:\n%s", events)
	}
}

func (s *site) client(t *testing.T) *api.Node {
	t.Helper()
	nomad, err := s.NomadClient()
	must(t, err)
	all, _, err := nomad.Nodes().List(nil)
	must(t, err)
	client, _, err := nomad.Nodes().Info(all[0].ID, nil)
	must(t, err)
	return client
}

// powerCycle kills the client, and starts it with further flags of qemu. It returns the ID of the boot.
func (s *site) powerCycle(t *testing.T, flags ...string) string {
	t.Helper()
	run(t, "sh", "-c", "pid=$(cat qemu.pid); kill -KILL $pid; while [ -e /proc/$pid/fd/3 ]; do sleep 0.1; done")
	run(t, slices.Concat(s.qemu, flags)...)
	return awaitBoot(t, s.bootID)
}
