package e2e

import (
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/wayout"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// suspending puts the root disk of a VM into the claim "root", and suspends the VM with its pod.
func suspending(p *corev1.Pod) {
	p.Annotations[translate.AnnotationVMRootVolume], p.Annotations[translate.AnnotationVMOnStop] = "root", "suspend"
	p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: "root", VolumeSource: corev1.VolumeSource{
		PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "root"},
	}})
	cpu("100m")(p)
}

// Scripts for a guest. The note is a line on the root disk, behind the demo image.
const (
	writeNote = "echo %s | dd of=/dev/vda bs=1M seek=40 conv=fsync 2>/dev/null"
	readNote  = "dd if=/dev/vda bs=4k skip=10240 count=1 iflag=direct 2>/dev/null | head -n 1"
	readBoot  = "cat /proc/sys/kernel/random/boot_id"
)

// inGuest returns the output of a script that must succeed.
func inGuest(t *testing.T, p *corev1.Pod, script string) string {
	t.Helper()
	out, errOut, code := execIn(t, p, "c", nil, "sh", "-c", script)
	if code != 0 {
		t.Fatalf("%s: exit code %d, output %q %q", script, code, out, errOut)
	}
	return strings.TrimSpace(out)
}

// bootVM creates a VM, and waits until its guest has applied the pod's files.
func bootVM(t *testing.T, ns, name string, opts ...option) *corev1.Pod {
	t.Helper()
	p := vmPod(name, opts...)
	p.Spec.Containers[0].ReadinessProbe.Exec.Command = []string{"test", "-e", "/run/nomad-kubelet/env"}
	p = create(t, kube, ns, p)
	logConsoleOnFailure(t, p)
	return await(t, kube, p, 180*time.Second, "ready", ready)
}

func deleteVM(t *testing.T, p *corev1.Pod) {
	t.Helper()
	remove(t, kube, p, nil)
	awaitGone(t, kube, p, 70*time.Second)
}

func expandClaim(t *testing.T, ns, claim, size string) {
	t.Helper()
	kubectl(t, "-n", ns, "patch", "pvc", claim, "-p", `{"spec":{"resources":{"requests":{"storage":"`+size+`"}}}}`)
	kubectl(t, "-n", ns, "wait", "pvc/"+claim, "--for=jsonpath={.status.capacity.storage}="+size, "--timeout=30s")
}

// pidOf returns the process ID in a result of [processesOf].
func pidOf(t *testing.T, process string) int {
	t.Helper()
	pid, err := strconv.Atoi(strings.Fields(process)[0])
	if err != nil {
		t.Fatal(err)
	}
	return pid
}

// checkConfined checks that no thread of a VM's qemu has privileges, and that it can reach no file but one. It returns
// the user.
func checkConfined(t *testing.T, p *corev1.Pod) (user string) {
	t.Helper()
	proc := fmt.Sprint("/proc/", pidOf(t, qemuOf(t, p)))
	wayout.Check(t, proc)
	// swtpm and the converter of images are children of the agent, which has inherited the same from Nomad.
	_, lacksTPM := p.Annotations[translate.AnnotationVMTPM]
	for _, pid := range strings.Fields(onClientMachine(t, "pgrep -x swtpm || true")) {
		if cgroup := onClientMachine(t, "cat /proc/$1/cgroup || true", pid); strings.Contains(cgroup, translate.AllocID(&p.Status)) {
			wayout.Check(t, "/proc/"+pid)
			lacksTPM = false
		}
	}
	if lacksTPM {
		t.Error("found no swtpm of the VM")
	}
	threads, _ := filepath.Glob(proc + "/task/*/status") // the pattern is valid
	for _, thread := range threads {
		data, err := os.ReadFile(thread)
		if err != nil {
			continue // the thread has ended
		}
		got := map[string]string{}
		for line := range strings.Lines(string(data)) {
			key, value, _ := strings.Cut(line, ":")
			got[key] = strings.Join(strings.Fields(value), " ")
		}
		user = strings.Fields(got["Uid"])[0]
		ids, none := strings.TrimSpace(strings.Repeat(user+" ", 4)), "0000000000000000"
		for key, want := range map[string]string{
			"Uid": ids, "Gid": ids, "Groups": user, "CapEff": none, "CapPrm": none, "CapAmb": none,
			"NoNewPrivs": "1", "Seccomp": "2",
		} {
			if got[key] != want {
				t.Errorf("%s: got %s %q, want %q", thread, key, got[key], want)
			}
		}
	}
	if len(user) < 10 {
		t.Errorf("qemu has user %q, want one of its own", user)
	}
	for _, link := range []string{"/root", "/cwd"} {
		top, _ := filepath.Glob(proc + link + "/*")
		below, _ := filepath.Glob(proc + link + "/*/*")
		if len(top) != 1 || len(below) != 1 || filepath.Base(below[0]) != "resolv.conf" {
			t.Errorf("qemu sees %q and %d files below, want only /etc/resolv.conf", top, len(below))
		}
	}
	return user
}

// A root volume keeps the disk and the identity of a VM. It grows with its claim, and survives a full disk and another
// image.
//
//test:lane e2e-heavy
func TestVirtualMachineRootVolume(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	createClaim(t, ns, newClaim("root", "16Mi"))
	debianFile(t, "/usr/bin/swtpm", "swtpm")
	p := create(t, kube, ns, vmPod("first", suspending, definition("2"), func(p *corev1.Pod) {
		p.Spec.Containers[0].Image, p.Annotations[translate.AnnotationVMTPM] = devcluster.VMImagePath, "true"
	}))
	awaitFailedMount(t, p, time.Minute, "has 32 MiB, but the claim only 16 MiB: raise the claim's")
	_, dir := volumeOf(t, ns, "root")
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=64m"); err != nil { // too small for the memory
		t.Fatal(err)
	}
	defer syscall.Unmount(dir, syscall.MNT_DETACH)
	expandClaim(t, ns, "root", "64Mi")
	p = await(t, kube, p, 180*time.Second, "ready", ready)
	checkConfined(t, p)
	const identity = `grep -o '"instance-id":"[^"]*"' /seed/meta-data; cat /sys/class/net/eth0/address; ` +
		`dd if=/dev/vda bs=4k skip=256 count=1 2>/dev/null | head -c 11 | tail -c 8`
	before := inGuest(t, p, fmt.Sprintf(writeNote, "kept")+"; "+identity)
	if !strings.HasSuffix(before, "SYSLINUX") || strings.Contains(before, string(p.UID)) {
		t.Errorf("got %q, want the image on the disk, and an ID that is not the pod's", before)
	}
	deleteVM(t, p)
	awaitEventWith(t, kube, p, "FailedSuspend", "free disk space")

	expandClaim(t, ns, "root", "128Mi")
	p = bootVM(t, ns, "second", suspending, func(p *corev1.Pod) {
		delete(p.Annotations, translate.AnnotationVMOnStop)
		p.Spec.Containers[0].Image = "https://images.invalid/other.img"
	})
	want := fmt.Sprintf("kept\n%d\n%s", 128<<20, before)
	if got := inGuest(t, p, readNote+"; blockdev --getsize64 /dev/vda; "+identity); got != want {
		t.Errorf("the second pod: got %q, want %q", got, want)
	}
	awaitEventWith(t, kube, p, "ImageIgnored", devcluster.VMImagePath)
	// The volume is of version 3, as after a clone or an import of such a disk.
	awaitEventWith(t, kube, p, "MachineTypeKept", "a job with version 2")
	if machine := inGuest(t, p, "cat /sys/class/dmi/id/product_version"); !strings.Contains(machine, "i440fx") {
		t.Errorf("the disk of version 2 has got the machine %s", machine)
	}
	deleteVM(t, p)
}

// A resumed VM has its processes and disks, and the clock, address and token of the new pod. If its memory does not
// fit, it boots with all that it has written.
//
//test:lane e2e-heavy
func TestVirtualMachineSuspend(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	createRuntimeClass(t, kube, tapClass)
	createClaim(t, ns, newClaim("root", "64Mi"))
	createClaim(t, ns, newClaim("data", "32Mi"))
	boot := func(name string, opts ...option) *corev1.Pod {
		t.Helper()
		return bootVM(t, ns, name, append(opts, suspending, mountClaim("data"), func(p *corev1.Pod) {
			p.Spec.RuntimeClassName, p.Spec.AutomountServiceAccountToken = new(tapClass), new(true)
		})...)
	}
	first := boot("first")
	checkConfined(t, first)
	reserveAddress(t, first.Status.PodIP)
	state := readBoot + "; pidof httpd; cat /tmp/memory /data/file; " + readNote
	before := inGuest(t, first, "echo memory >/tmp/memory; echo raw >/data/file; sync; date -s @1000000000 >/dev/null; "+
		fmt.Sprintf(writeNote, "first")+"; "+state)
	deleteVM(t, first)
	awaitEvent(t, kube, first, "Suspended")

	second := boot("second")
	awaitEvent(t, kube, second, "Resumed")
	if got := inGuest(t, second, state); got != before {
		t.Errorf("the resumed guest: got %q, want %q", got, before)
	}
	eventually(t, time.Minute, "the guest has the new pod's token, clock and address", func() error {
		token := inGuest(t, second, "cut -d . -f 2 /var/run/secrets/kubernetes.io/serviceaccount/token")
		if claims, _ := base64.RawURLEncoding.DecodeString(token); !strings.Contains(string(claims), string(second.UID)) {
			return errors.New("the token is not that of the new pod")
		}
		seconds, _ := strconv.ParseInt(inGuest(t, second, "date +%s"), 10, 64) // 0 after an error
		if off := time.Since(time.Unix(seconds, 0)).Abs(); off > 20*time.Second {
			return fmt.Errorf("the clock is off by %s", off)
		}
		_, err := page("http://" + second.Status.PodIP + ":8080/")
		return err
	})
	if second.Status.PodIP == first.Status.PodIP {
		t.Errorf("both pods have address %s, so the test shows no change of it", first.Status.PodIP)
	}
	_, dir := volumeOf(t, ns, "root")
	awaitMemoryDeleted(t, dir)
	inGuest(t, second, fmt.Sprintf(writeNote, "second")+"; echo unsynced >/data/late")
	deleteVM(t, second)

	more := func(p *corev1.Pod) {
		p.Spec.Containers[0].Resources.Requests[corev1.ResourceMemory] = resource.MustParse("200Mi")
	}
	third := boot("third", more)
	awaitEventWith(t, kube, third, "FailedResume", "another amount of memory")
	if got := inGuest(t, third, "ls /tmp; cat /data/file /data/late; "+readNote); got != "raw\nunsynced\nsecond" {
		t.Errorf("after a boot: got %q, want the note of the second pod, and an empty /tmp", got)
	}
	if err := syscall.Kill(pidOf(t, qemuOf(t, third)), syscall.SIGSTOP); err != nil { // a save that takes too long
		t.Fatal(err)
	}
	remove(t, kube, third, new(int64(3)))
	awaitGone(t, kube, third, time.Minute)
	awaitEventWith(t, kube, third, "FailedSuspend", "raise terminationGracePeriodSeconds")
}

// The example continues to count after it was scaled to zero.
//
//test:lane e2e-long
func TestExampleVMSuspend(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	run := func(args ...string) string { return kubectl(t, append([]string{"-n", ns}, args...)...) }
	counts := func() (log string) {
		run("rollout", "status", "statefulset/vm-suspend", "--timeout=180s")
		eventually(t, time.Minute, "the guest counts", func() error {
			if log = run("logs", "vm-suspend-0"); strings.Count(log, "second ") < 2 {
				return fmt.Errorf("got log %q", log[max(0, len(log)-300):])
			}
			return nil
		})
		return log
	}
	run("apply", "-f", "../../examples/vm-suspend")
	counts()
	run("scale", "statefulset/vm-suspend", "--replicas=0")
	run("wait", "statefulset/vm-suspend", "--for=jsonpath={.status.replicas}=0", "--timeout=70s")
	run("scale", "statefulset/vm-suspend", "--replicas=1")
	if log := counts(); strings.Contains(log, "second 1\r") || strings.Contains(log, "demo-vm is up") {
		t.Errorf("the guest has started again: %q", log)
	}
	run("delete", "-f", "../../examples/vm-suspend")
}
