//test:lane test-vm-pods
package e2e

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/keeperapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/wayout"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func keeperOf(t *testing.T, p *corev1.Pod) keeperapi.Keeper {
	t.Helper()
	k := keeperapi.Of(translate.AllocID(&p.Status))
	if k.Ended() {
		t.Fatalf("pod %s has no keeper: %s", p.Name, describe(p))
	}
	return k
}

// kernelProcess returns a pattern for the process that has the kernel of [ownKernel].
func kernelProcess() string {
	if *vmPods {
		return "qemu-system"
	}
	return "runsc-sandbox"
}

// awaitNoKernel waits until a deleted pod has left no process, mount, cgroup or file of its kernel.
func awaitNoKernel(t *testing.T, p *corev1.Pod) {
	t.Helper()
	awaitGone(t, kube, p, time.Minute)
	eventually(t, time.Minute, "nothing is left of the kernel", func() error {
		const list = `ls -d /run/nomad-kubelet/keepers/$1 /sys/fs/cgroup/*/vm_$1* /sys/fs/cgroup/*/*/vm_$1* 2>/dev/null || true
			pgrep -af "agent keep $1$" || true; grep $1 /proc/self/mountinfo || true`
		if left := onClientMachine(t, list, translate.AllocID(&p.Status)); left != "" {
			return errors.New(left)
		}
		return nil
	})
}

// loopDevice returns the number of a new block device with a few zeros.
func loopDevice(t *testing.T) uint64 {
	name := onClientMachine(t, `truncate -s 4096 "$1"; losetup --find --show "$1"`, filepath.Join(t.TempDir(), "disk"))
	t.Cleanup(func() { onClientMachine(t, `losetup --detach $1`, name) })
	var stat unix.Stat_t
	must(t, unix.Stat(name, &stat))
	return stat.Rdev
}

// Root with all rights stays in its pod. The claim has a harmless device and a socket of the client.
func TestKernelIsConfined(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	createClaim(t, ns, newClaim("data", "1Mi"))
	createGuestObjects(t, ns)
	p := pod("p", idle, allRights, mountClaim("data", func(m *corev1.VolumeMount) { m.SubPath = "part" }), func(p *corev1.Pod) {
		c := &p.Spec.Containers[0]
		p.Spec.Volumes, c.Resources = append(p.Spec.Volumes, configMapVolume("conf")), memoryLimit("64Mi")
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: "conf", MountPath: "/conf"},
			corev1.VolumeMount{Name: "data", MountPath: "/fixed", SubPath: "fixed", ReadOnly: true})
		if *vmPods {
			// Another mount of the share gets its newest file system. That must be a volume, and not the kernel's modules,
			// which the guest opens for the first container with these rights.
			first := container("init", "true")
			first.SecurityContext, first.Resources = c.SecurityContext, c.Resources
			p.Spec.InitContainers = []corev1.Container{first}
		}
	})
	p = await(t, kube, create(t, kube, ns, p), kernelStart, "ready", ready)
	_, dir := volumeOf(t, ns, "data")
	part, err := os.Open(dir + "/part") // the path of a socket must be short
	must(t, err)
	defer part.Close()
	socket, err := net.ListenPacket("unixgram", fmt.Sprintf("/proc/self/fd/%d/socket", part.Fd()))
	must(t, err)
	defer socket.Close()
	// A guest would open its own /dev/zero, but its loop devices are empty.
	device := unix.Mknod(dir+"/part/device", unix.S_IFCHR|0o666, int(unix.Mkdev(1, 5)))
	if *vmPods {
		device = errors.Join(device, os.Remove(dir+"/part/device"),
			unix.Mknod(dir+"/part/device", unix.S_IFBLK|0o666, int(loopDevice(t))))
	}
	must(t, errors.Join(device,
		os.WriteFile(dir+"/outside", nil, 0o644), os.WriteFile(dir+"/fixed/file", []byte("fixed"), 0o666)))
	script := `exec 2>/dev/null; mount -t tmpfs none /mnt || { mkdir /mnt; mount -t tmpfs none /mnt; } && echo mounts
		for at in /conf /fixed; do mount -o remount,rw $at; touch $at/new; done; echo changed >/fixed/file
		ln -sf /data/socket /dev/log; logger hello; mknod /data/null c 1 3; ls /data/../outside`
	if *vmPods { // the guest's own root has all that it can get
		script += `; mount -t virtiofs ` + guestapi.ShareTag + ` /mnt; find /mnt -name outside; touch /mnt/new /mnt/lib/new
			for file in $(find /mnt -name file -o -name greeting); do echo changed >$file; echo found; done | uniq; ls /mnt/new /mnt/lib/new`
	}
	want := map[bool]string{false: "mounts\n", true: "mounts\nfound\n"}[*vmPods]
	if got := shellIn(t, p, script+"; true"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := shellIn(t, p, "head -c 1 /data/device 2>/dev/null | wc -c; ls /conf | grep new; cat /conf/greeting"); got != "0\nhello" {
		t.Errorf("got %q, want no byte of the device, and the ConfigMap as it was", got)
	}
	if got := onClientMachine(t, `cd $1; ls part fixed; cat fixed/file`, dir); got != "fixed: file part: device socket fixed" {
		t.Errorf("the claim has %q", got)
	}
	must(t, socket.SetReadDeadline(time.Now().Add(100*time.Millisecond)))
	if _, _, err := socket.ReadFrom(make([]byte, 100)); err == nil {
		t.Error("the pod has reached a socket of the client")
	}

	const family = `below() { for pid in $(pgrep -P $1); do below $pid; grep -qE 'runsc|qemu|virtiofsd' /proc/$pid/cmdline &&
		echo $pid || true; done; }; below $1`
	programs := strings.Fields(onClientMachine(t, family, fmt.Sprint(keeperOf(t, p).PID())))
	if len(programs) < 2 {
		t.Errorf("the kernel has only the processes %v", programs)
	}
	for _, pid := range programs {
		wayout.Check(t, "/proc/"+pid)
	}

	// The pod cannot send with another address.
	l, err := net.ListenPacket("udp4", ":0")
	must(t, err)
	defer l.Close()
	other := p.Status.PodIP[:strings.LastIndexByte(p.Status.PodIP, '.')] + ".251"
	shellIn(t, p, fmt.Sprintf(`to=$(ip route | awk '/^default/ { print $3 }'); own=$(ip -o -4 address show eth0 | awk '{ print $4 }')
		send() { timeout 2 nslookup name $to:%d; true; }
		send; ip address del $own dev eth0 && ip address add %s/${own#*/} dev eth0 && send`, l.LocalAddr().(*net.UDPAddr).Port, other))
	must(t, l.SetReadDeadline(time.Now().Add(time.Second)))
	senders := sets.New[string]()
	for _, from, err := l.ReadFrom(nil); err == nil; _, from, err = l.ReadFrom(nil) {
		senders.Insert(from.(*net.UDPAddr).IP.String())
	}
	if !senders.Equal(sets.New(p.Status.PodIP)) {
		t.Errorf("got packets from %v, want only %s", senders, p.Status.PodIP)
	}

	// It cannot raise its limit, and the whole kernel has one on the client.
	limit := onClientMachine(t, `cat /sys/fs/cgroup/memory$(grep :memory: /proc/$1/cgroup | cut -d: -f3)/memory.limit_in_bytes`,
		fmt.Sprint(keeperOf(t, p).PID()))
	if want := map[bool]int{false: 64 + 48, true: 65 + 256 + 2*vmpod.TranslatedMB}[*vmPods]; limit != fmt.Sprint(want<<20) {
		t.Errorf("the kernel has the limit %s", limit)
	}
	execIn(t, p, "c", nil, "sh", "-c", `echo max >/sys/fs/cgroup/memory.max
		for i in 1 2 3 4 5; do dd if=/dev/zero bs=50M count=1 | sleep 60 & done; wait`)
	if p = await(t, kube, p, kernelStart, "failed", phase(corev1.PodFailed)); status(p, "c").State.Terminated.Reason != "OOMKilled" {
		t.Errorf("want OOMKilled: %s", describe(p))
	}
}

// A kernel keeps a claim after the end of its container. One that answers nothing cannot delay the pod's deletion.
func TestKernelEndsOnTime(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	createClaim(t, ns, newClaim("data", "1Mi"))
	p := pod("p", "true", ownKernel, mountClaim("data"))
	p.Spec.InitContainers, p.Spec.Containers = p.Spec.Containers, []corev1.Container{container("main", idle)}
	p = await(t, kube, create(t, kube, ns, p), kernelStart, "ready", ready)
	_, dir := volumeOf(t, ns, "data")
	lock := func() error {
		release, err := claimlock.System.Acquire(claimlock.Holder{VM: true, PID: os.Getpid(), Claims: []claimlock.Claim{{Dir: dir}}})
		if err == nil {
			release()
		}
		return err
	}
	if err := lock(); !errors.Is(err, claimlock.ErrBusy) {
		t.Errorf("the claim is not locked (error: %v)", err)
	}
	k := keeperOf(t, p)
	onClientMachine(t, `pkill -STOP -P $1 -f $2`, fmt.Sprint(k.PID()), kernelProcess())
	remove(t, kube, p, nil)
	awaitGone(t, kube, p, strictly(18*time.Second)) // less than the limit for a pod that goes on
	if err := lock(); err != nil || !k.Ended() {
		t.Errorf("the pod is gone before its kernel (error: %v)", err)
	}
	awaitNoKernel(t, p)
}

// journalPod has an init container that notes its runs in a claim, and that prepares the kernel for the main container.
func journalPod(name string, opts ...option) *corev1.Pod {
	p := pod(name, "test -e /dev/shm/prepared || exit 9; printf c >>/data/$HOSTNAME; sync /data/$HOSTNAME; "+idle,
		append([]option{ownKernel, mountClaim("data"), separateFiles, restart(corev1.RestartPolicyAlways)}, opts...)...)
	first := container("init", "printf i >>/data/$HOSTNAME; sync /data/$HOSTNAME; touch /dev/shm/prepared")
	first.VolumeMounts = p.Spec.Containers[0].VolumeMounts
	p.Spec.InitContainers = []corev1.Container{first}
	return p
}

// awaitJournal waits until a [journalPod] has started so many times, each time with its init container.
func awaitJournal(t *testing.T, p *corev1.Pod, starts int) *corev1.Pod {
	t.Helper()
	p = await(t, kube, p, kernelStart, "started again", func(p *corev1.Pod) bool {
		return ready(p) && int(status(p, "c").RestartCount) >= starts-1
	})
	awaitShell(t, p, "c", "cat /data/$HOSTNAME", strings.Repeat("ic", starts))
	return p
}

// After the loss of a part of its kernel, a pod starts again as its policy says.
//
//test:lane e2e-heavy
func TestKernelIsLost(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	createClaim(t, ns, newClaim("data", "1Mi"))
	p := awaitJournal(t, create(t, kube, ns, journalPod("p")), 1)
	kills := []string{"pkill -KILL -P $1 -f " + kernelProcess(), "kill -KILL $1"}
	if *vmPods {
		kills = append(kills, "pkill -KILL -P $1 virtiofsd")
	}
	for i, kill := range kills {
		k := keeperOf(t, p)
		onClientMachine(t, kill, fmt.Sprint(k.PID()))
		if p = awaitJournal(t, p, i+2); !k.Ended() {
			t.Errorf("%s: the old keeper still runs", kill)
		}
	}
	awaitEventWith(t, kube, p, "SandboxChanged", "its keeper was killed")
	remove(t, kube, p, nil)
	awaitNoKernel(t, p)

	p = awaitJournal(t, create(t, kube, ns, journalPod("once", restart(corev1.RestartPolicyNever))), 1)
	must(t, unix.Kill(keeperOf(t, p).PID(), unix.SIGKILL))
	p = await(t, kube, p, kernelStart, "failed", phase(corev1.PodFailed))
	_, dir := volumeOf(t, ns, "data")
	if got, err := os.ReadFile(filepath.Join(dir, "once")); string(got) != "ic" {
		t.Errorf("got the starts %q (error: %v): %s", got, err, describe(p))
	}
}
