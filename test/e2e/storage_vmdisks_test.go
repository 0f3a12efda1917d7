package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// mebibytesAt returns the size of a guest's file system.
func mebibytesAt(t *testing.T, vm *corev1.Pod, mount string) int {
	t.Helper()
	size, err := strconv.Atoi(inGuest(t, vm, "echo $(($(stat -f -c '%b * %S' "+mount+") >> 20))"))
	must(t, err)
	return size
}

// growRoot checks that the guest has the new size as soon as the claim shows it.
func growRoot(t *testing.T, vm *corev1.Pod, mebibytes int64) {
	t.Helper()
	size := fmt.Sprint(mebibytes, "Mi")
	if mebibytes%1024 == 0 {
		size = fmt.Sprint(mebibytes>>10, "Gi")
	}
	expandClaim(t, vm.Namespace, "root", size)
	if got := inGuest(t, vm, "blockdev --getsize64 /dev/vda"); got != fmt.Sprint(mebibytes<<20) {
		t.Errorf("the root disk has %s bytes, want %s", got, size)
	}
}

// temporaryCopies returns the files without a name that a process has among the volumes.
func temporaryCopies(pid int) (files []string) {
	links, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid)) // the pattern is valid
	for _, link := range links {
		if target, _ := os.Readlink(link); strings.Contains(target, "/.staging-") {
			files = append(files, target)
		}
	}
	return files
}

// The disks of one running VM grow, are exported and cloned, and outlast kills during a copy. It then still resumes.
//
//test:lane e2e-storage
func TestStorageRunningVM(t *testing.T) {
	long(t)
	s := newStorage(t)
	s.lab(t)
	u := s.volumeAdmin(t, namespace(t, kube))
	defer s.describeIfFailed(t, u.ns)
	u.place(newClaim("root", "64Mi"), "client-1")
	u.place(newClaim("data", "32Mi"), "client-1")
	shared := sharedClaim(t, u.ns, "shared", corev1.ReadWriteOnce, func(c *corev1.PersistentVolumeClaim) {
		c.Spec.Resources = newClaim("", "16Mi").Spec.Resources
	})
	opts := []option{suspending, mountClaim("data"), alsoClaim("shared")}
	vm := bootVM(t, u.ns, "vm", opts...)
	boot := inGuest(t, vm, readBoot)

	growRoot(t, vm, 128)
	expandClaim(t, u.ns, "data", "64Mi")
	if got := mebibytesAt(t, vm, "/data"); got < 56 {
		t.Errorf("the claim has 64 MiB, and its file system %d", got)
	}
	awaitEventWith(t, kube, vm, "FileSystemResizeSuccessful", "64 MiB in volume data")
	kubectl(t, "patch", "pv", shared, "-p", `{"spec":{"capacity":{"storage":"48Mi"}}}`) // as the driver's resizer does
	eventually(t, time.Minute, "the shared claim grows", func() error {
		if got := mebibytesAt(t, vm, "/shared"); got < 40 {
			return fmt.Errorf("it has %d MiB", got)
		}
		return nil
	})

	u.exportRunning(vm)
	u.cloneRunning(vm)
	growRoot(t, vm, 200<<10) // so a copy takes a while
	for _, victim := range []string{"command", "leader", "agent"} {
		u.killExport(s, vm, victim)
	}
	expandClaim(t, u.ns, "data", "96Mi")

	export := u.beginExport(vm)
	deleteVM(t, vm)
	if err := export.Wait(); err == nil || !strings.Contains(fmt.Sprint(export.Stderr), "being suspended") {
		t.Errorf("an export beside a suspend: got %v: %s", err, export.Stderr)
	}
	expandClaim(t, u.ns, "data", "128Mi")
	vm = bootVM(t, u.ns, "resumed", opts...)
	awaitEventWith(t, kube, vm, "FileSystemResizeSuccessful", "128 MiB in volume data")
	if got := mebibytesAt(t, vm, "/data"); got < 112 || inGuest(t, vm, readBoot) != boot {
		t.Errorf("the guest has booted, or its file system has only %d MiB", got)
	}
	remove(t, kube, vm, new(int64(0)))
}

// exportRunning finds what the guest has not synced in a clean file system.
func (u volumeUser) exportRunning(vm *corev1.Pod) {
	t, dir := u.t, u.t.TempDir()
	inGuest(t, vm, "echo unsynced >/data/file")
	out, err := u.command("export --dir " + dir + " root data").CombinedOutput()
	if err != nil || strings.Contains(string(out), "Warning") {
		t.Fatalf("%v: %s", err, out)
	}
	check := exec.Command("sh", "-ec", "tar -xf root.tar; tar -xf data.tar; qemu-img check -q root.qcow2; "+
		"test ! -e memory.qcow2; e2fsck -fn disk.img; debugfs -R 'cat file' disk.img | grep -x unsynced")
	check.Dir = dir
	if out, err := check.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}

// cloneRunning boots a second VM from clones, while the first one counts on both disks in turn.
func (u volumeUser) cloneRunning(vm *corev1.Pod) {
	t := u.t
	inGuest(t, vm, "setsid sh -c 'n=0; until [ -e /tmp/stop ]; do n=$((n+1)); "+fmt.Sprintf(writeNote, "$n")+
		"; echo $n >>/data/count; done' </dev/null >/dev/null 2>&1 & until [ -s /data/count ]; do sleep 1; done")
	for name, size := range map[string]string{"root": "128Mi", "data": "96Mi"} {
		claim := newClaim(name+"-copy", size)
		claim.Spec.DataSource = &corev1.TypedLocalObjectReference{Kind: "PersistentVolumeClaim", Name: name}
		createClaim(t, u.ns, claim)
	}
	twin := bootVM(t, u.ns, "twin", suspending, mountClaim("data-copy"), func(p *corev1.Pod) {
		p.Spec.Volumes[0].PersistentVolumeClaim.ClaimName = "root-copy"
	})
	inGuest(t, vm, "touch /tmp/stop")
	var first, second int
	_, err := fmt.Sscan(inGuest(t, twin, readNote+"; tail -n 1 /data/count"), &first, &second)
	if must(t, err); first != second && first != second+1 {
		t.Errorf("the clones have the counts %d and %d", first, second)
	}
	eventually(t, time.Minute, "the boot grows the file system of the larger clone", func() error {
		if got := mebibytesAt(t, twin, "/data"); got < 84 {
			return fmt.Errorf("it has %d MiB", got)
		}
		return nil
	})
	remove(t, kube, twin, new(int64(0)))
}

// beginExport returns when qemu has the file for the copy.
func (u volumeUser) beginExport(vm *corev1.Pod) *exec.Cmd {
	cmd, qemu := u.command("export --dir "+u.t.TempDir()+" root data"), pidOf(u.t, qemuOf(u.t, vm))
	cmd.Stderr = &strings.Builder{}
	must(u.t, cmd.Start())
	for end := time.Now().Add(patient(time.Minute)); len(temporaryCopies(qemu)) == 0; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			u.t.Fatalf("the copy does not begin: %v: %s", cmd.Wait(), cmd.Stderr)
		}
	}
	return cmd
}

func (u volumeUser) killExport(s storage, vm *corev1.Pod, victim string) {
	t, client := u.t, s.machine(u.t, "client-1")
	qemu, export := pidOf(t, qemuOf(t, vm)), u.beginExport(vm)
	switch victim {
	case "command":
		must(t, export.Process.Kill())
	case "leader":
		s.kill(t, devcluster.NomadKubelet)
		s.start(t, devcluster.NomadKubelet)
	default:
		must(t, killAgentOf(client))
	}
	if export.Wait() == nil {
		t.Errorf("the export has ended before the kill of the %s", victim)
	}
	eventually(t, time.Minute, "the guest writes, and no copy is left after the kill of the "+victim, func() error {
		agent, err := client.AgentPID()
		if err != nil {
			return err
		} else if left := append(temporaryCopies(qemu), temporaryCopies(agent)...); len(left) > 0 {
			return fmt.Errorf("found %q", left)
		}
		_, err = s.execInVM(t, vm, "sh", "-c", "echo "+victim+" >/data/file && sync")
		return err
	})
	u.repeat("export data " + t.TempDir() + "/data.tar")
}
