package e2e

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/debianguest"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// onDebian makes a VM pod boot a guest from [debianguest.Install].
func onDebian(guest string) option {
	return func(p *corev1.Pod) {
		for _, name := range []string{
			translate.AnnotationVMKernel, translate.AnnotationVMInitrd, translate.AnnotationVMCmdline,
		} {
			delete(p.Annotations, name)
		}
		c := &p.Spec.Containers[0]
		c.Image = guest
		c.Resources.Requests = corev1.ResourceList{
			corev1.ResourceCPU: resource.MustParse("500m"), corev1.ResourceMemory: resource.MustParse("512Mi"),
		}
	}
}

// A stock Debian needs no qemu-guest-agent for a terminal, copies, a command probe, an updated Secret, and a suspend.
//
//test:lane test-cloud-init
func TestVirtualMachineStockDebian(t *testing.T) {
	ns := namespace(t, kube)
	guest := debianguest.Install(t, cacheDir())
	t.Parallel() // only now, so that the guest is built once
	createGuestObjects(t, ns)
	createClaim(t, ns, newClaim("root", "2Gi"))
	boot := func(name string) *corev1.Pod {
		t.Helper()
		start := time.Now()
		p := create(t, kube, ns, vmPod(name, suspending, onDebian(guest), func(p *corev1.Pod) {
			p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: "sec", VolumeSource: corev1.VolumeSource{
				Secret: &corev1.SecretVolumeSource{SecretName: "sec"}}})
			c := &p.Spec.Containers[0]
			c.VolumeMounts = []corev1.VolumeMount{{Name: "sec", MountPath: "/sec"}}
			c.Lifecycle = &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{
				Exec: &corev1.ExecAction{Command: []string{"touch", "/run/hook"}}}}
			c.ReadinessProbe.PeriodSeconds = 3
			c.ReadinessProbe.Exec.Command = []string{"sh", "-c", "[ -e /run/cloud-init/result.json ] && [ ! -e /run/sick ]"}
		}))
		logConsoleOnFailure(t, p)
		p = await(t, kube, p, 6*time.Minute, "ready", ready)
		t.Logf("%s was ready after %.0f s", name, time.Since(start).Seconds())
		return p
	}
	p := boot("first")
	awaitEvent(t, kube, p, "GuestProgram")
	inGuest(t, p, "! dpkg -s qemu-guest-agent 2>/dev/null && ! command -v qemu-ga")
	useTerminal(t, p)
	copyBothWays(t, p)
	updateSecret(t, p, "second")

	inGuest(t, p, "touch /run/sick")
	await(t, kube, p, time.Minute, "not ready", func(p *corev1.Pod) bool { return !ready(p) })
	inGuest(t, p, "rm /run/sick; echo memory >/run/note; systemd-run --quiet --unit kept sleep infinity")
	await(t, kube, p, time.Minute, "ready again", ready)

	// A guest that an earlier release has suspended still has Debian's setting.
	inGuest(t, p, "sed -i '/^hosts:/s/resolve/& [!UNAVAIL=return]/' /etc/nsswitch.conf; ! getent hosts kubernetes.default")
	state := readBoot + "; cat /run/note; pidof sleep"
	before := inGuest(t, p, state)
	deleteVM(t, p)
	awaitEvent(t, kube, p, "Suspended")
	if message, err := findEvent(t, kube, p, "FailedGuestSync", ""); err == nil {
		t.Errorf("got the event FailedGuestSync: %s", message)
	}
	p = boot("second")
	awaitEvent(t, kube, p, "Resumed")
	if got := inGuest(t, p, state); got != before {
		t.Errorf("the resumed guest: got %q, want %q", got, before)
	}
	inGuest(t, p, "test -e /run/hook")
	eventually(t, time.Minute, "the resumed guest finds SERVICE.NAMESPACE", func() error {
		if _, errOut, code := execIn(t, p, "c", nil, "getent", "hosts", "kubernetes.default"); code != 0 {
			return fmt.Errorf("exit code %d: %s", code, errOut)
		}
		return nil
	})
	useTerminal(t, p)
	updateSecret(t, p, "third")
}

// useTerminal runs a shell with kubectl exec -it. It resizes the terminal, and interrupts a command.
func useTerminal(t *testing.T, p *corev1.Pod) {
	t.Helper()
	term := openTerminal(t, "-n", p.Namespace, "exec", "-it", p.Name, "--", "bash")
	term.awaitOutput(t, "root@", time.Minute)
	term.typeKeys(t, "until [ \"$(stty size)\" = '40 120' ]; do sleep 1; done; echo $((6*7)) $(tty)\r")
	term.awaitOutput(t, "42 /dev/pts/", time.Minute)
	must(t, unix.IoctlSetWinsize(int(term.master.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: 50, Col: 130}))
	term.typeKeys(t, "until [ \"$(stty size)\" = '50 130' ]; do sleep 1; done; sh -c 'echo slee\"\"ps; exec sleep 999'\r")
	term.awaitOutput(t, "sleeps", time.Minute)
	term.typeKeys(t, "\x03")
	term.awaitOutput(t, "^C", time.Minute)
	term.typeKeys(t, "echo status $?; exit 7\r")
	term.awaitOutput(t, "status 130", time.Minute)
	term.awaitOutput(t, "exit code 7", time.Minute)
}

// copyBothWays copies more than qemu-guest-agent could, with kubectl cp.
func copyBothWays(t *testing.T, p *corev1.Pod) {
	t.Helper()
	data, file := make([]byte, 40<<20), filepath.Join(t.TempDir(), "file")
	rand.Read(data)
	must(t, os.WriteFile(file, data, 0o600))
	kubectl(t, "-n", p.Namespace, "cp", file, p.Name+":/root/file")
	kubectl(t, "-n", p.Namespace, "cp", p.Name+":/root/file", file+".back")
	if back, err := os.ReadFile(file + ".back"); !bytes.Equal(back, data) {
		t.Errorf("got %d other bytes back (error: %v)", len(back), err)
	}
}

// updateSecret changes the Secret of [createGuestObjects], and waits until the guest has the value in /sec.
func updateSecret(t *testing.T, p *corev1.Pod, value string) {
	t.Helper()
	kubectl(t, "-n", p.Namespace, "patch", "secret", "sec", "-p", `{"stringData":{"key":"`+value+`"}}`)
	eventually(t, time.Minute, "the guest has the new Secret", func() error {
		if got := inGuest(t, p, "cat /sec/key"); got != value {
			return fmt.Errorf("got %q, want %q", got, value)
		}
		return nil
	})
}

// cloud-init in a Debian guest gets the host name, the SSH keys, the name servers, and the user-data from a Secret. The
// pod is ready when cloud-init is done. Then the command of the container runs with its environment and volumes, and
// its exit code is that of the container.
//
//test:lane test-cloud-init
func TestVirtualMachineCloudInit(t *testing.T) {
	ns := namespace(t, kube)
	guest := debianguest.Install(t, cacheDir())
	t.Parallel() // only now, so that the guest is built once
	createGuestObjects(t, ns)
	if _, err := kube.CoreV1().Secrets(ns).Create(t.Context(), &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "seed"},
		StringData: map[string]string{"config": "#cloud-config\n" +
			"write_files: [{path: /root/secret, content: s3cret}]\nruncmd: [[sh, -c, 'echo seeded >/root/ran']]\n"},
	}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	key, public := debianguest.SSHKey(t)
	start := time.Now()
	p := create(t, kube, ns, vmPod("debian-guest", guestPod, onDebian(guest), func(p *corev1.Pod) {
		p.Annotations[translate.AnnotationVMUserDataFrom] = "seed/config"
		p.Annotations[translate.AnnotationVMSSHKeys] = public
		p.Annotations[translate.AnnotationVMReady] = "cloud-init"
		p.Annotations[translate.AnnotationVMNetwork] = translate.VMNetworkUser // the other tests have tap
		p.Spec.Volumes = append(p.Spec.Volumes, seedVolume)
		c := &p.Spec.Containers[0]
		c.Ports, c.ReadinessProbe = []corev1.ContainerPort{{ContainerPort: 22}}, nil
		c.Command = []string{"sh", "-c", `echo "the command: $(cat /root/ran) $C_greeting $(cat /etc/conf/greeting)"; ` +
			`until [ -e /data/end ]; do sleep 1; done; exit 6`}
		c.Resources.Limits = corev1.ResourceList{corev1.ResourceEphemeralStorage: resource.MustParse("3Gi")}
	}))
	p = await(t, kube, p, 6*time.Minute, "ready", ready)
	t.Logf("cloud-init was done after %.0f s", time.Since(start).Seconds())
	out, errOut, _ := execIn(t, p, "c", nil, "sh", "-c",
		"cloud-init status; hostname; cat /root/secret /root/ran ~debian/.ssh/authorized_keys; "+
			"ip -br -4 addr show eth0; getent hosts kubernetes.default.svc; "+
			"blockdev --getsize64 /dev/vda; df -t ext4 -t tmpfs --output=target,size; /lib64/ld-linux-x86-64.so.2 --help")
	for _, want := range []string{
		"status: done", "debian-guest\n", "s3cret", "seeded", "me@e2e", "10.0.2.15", "kubernetes.default.svc.cluster.local",
		fmt.Sprint(3 << 30), "/data ", "/mem ",
		"x86-64-v2 (supported", "x86-64-v3 (supported", // what RHEL 9 and 10 require
	} {
		if !strings.Contains(out, want) {
			t.Errorf("the guest: got %q, want it to contain %q (stderr: %s)", out, want, errOut)
		}
	}
	out, _, _ = execIn(t, p, "c", nil, "sh", "-c", "cat /sec/key; stat -Lc %a /sec/key; printf %s \"$KEY\"")
	if want := guestSecret + "400\n" + guestSecret; out != want {
		t.Errorf("the Secret in the guest: got %q, want %q", out, want)
	}
	login(t, key, p, "cat /etc/conf/greeting; cat /etc/hostname", "hellodebian-guest\n")
	eventually(t, time.Minute, "the command of the container has started", func() error {
		if out := logs(t, kube, p, &corev1.PodLogOptions{}); !strings.Contains(out, "the command: seeded hello hello") {
			return fmt.Errorf("log: %q", out[max(0, len(out)-500):])
		}
		return nil
	})
	patch := []byte(`{"data":{"greeting":"good bye"}}`)
	if _, err := kube.CoreV1().ConfigMaps(ns).
		Patch(t.Context(), "conf", types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	eventually(t, time.Minute, "the guest has the change", func() error {
		if out, _, _ := execIn(t, p, "c", nil, "cat", "/etc/conf/greeting"); out != "good bye" {
			return fmt.Errorf("got %q", out)
		}
		return nil
	})
	start = time.Now()
	_, _, _ = execIn(t, p, "c", nil, "touch", "/data/end")
	p = await(t, kube, p, 2*time.Minute, "failed", phase(corev1.PodFailed))
	if st := status(p, "c"); st.State.Terminated == nil || st.State.Terminated.ExitCode != 6 {
		t.Errorf("got %+v, want exit code 6", st)
	}
	t.Logf("the VM ended %.1f s after its command", time.Since(start).Seconds())
	if out := logs(t, kube, p, &corev1.PodLogOptions{}); !strings.Contains(out, "Power down") {
		t.Errorf("the guest was not shut down: log %q", out[max(0, len(out)-500):])
	} else if problem := regexp.MustCompile("(Failed unmounting|nomad-kubelet: ).*").FindString(out); problem != "" {
		t.Errorf("got %q on the console", problem)
	}
}

// This test runs the example with another SSH key, and with the Debian guest in place of the image on the internet.
//
//test:lane test-cloud-init
func TestExampleVMCloudInit(t *testing.T) {
	ns := namespace(t, kube)
	guest := debianguest.Install(t, cacheDir())
	t.Parallel() // only now, so that the guest is built once
	key, public := debianguest.SSHKey(t)
	manifest, err := os.ReadFile("../../examples/vm-cloud-init/vm.yaml")
	if err != nil {
		t.Fatal(err)
	}
	text := regexp.MustCompile("ssh-ed25519 .*").ReplaceAllString(string(manifest), strings.TrimSpace(public))
	text = regexp.MustCompile("image: https:.*").ReplaceAllString(text, "image: "+guest)
	if out, err := tryKubectl(t, text, "-n", ns, "apply", "-f", "-"); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	kubectl(t, "-n", ns, "wait", "--for=condition=Ready", "pod/debian-vm", "--timeout=6m")
	p, err := kube.CoreV1().Pods(ns).Get(t.Context(), "debian-vm", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	login(t, key, p, "cat /etc/greeting/greeting /run/seeded /etc/motd; df /data | grep -c /data",
		"helloseeded\nA pod that is a Debian.\n1\n")
	kubectl(t, "-n", ns, "exec", "debian-vm", "--", "cat", "/etc/motd")
	kubectl(t, "-n", ns, "delete", "--wait", "--timeout=120s", "pod/debian-vm")
}

// login runs a command as the default user of Debian, over SSH to the pod's address, until its output is want.
func login(t *testing.T, key string, p *corev1.Pod, command, want string) {
	t.Helper()
	eventually(t, 2*time.Minute, "the command succeeds over SSH", func() error {
		cmd := exec.CommandContext(t.Context(), "ssh",
			append(debianguest.SSHOptions(key), "debian@"+p.Status.PodIP, command)...)
		if out, err := cmd.CombinedOutput(); err != nil || string(out) != want {
			return fmt.Errorf("got %q, want %q (error: %v)", out, want, err)
		}
		return nil
	})
}
