package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// buildDebian builds a Debian guest with cloud-init and the guest agent: a disk with the root file system, the kernel
// and the initial RAM disk.
const buildDebian = `set -e
packages=systemd-sysv,dbus,udev,python3-cffi-backend,cloud-init,qemu-guest-agent
packages=$packages,openssh-server,iproute2,locales,linux-image-cloud-amd64
mmdebstrap --variant=apt --include=$packages,e2fsprogs,mount --dpkgopt=force-unsafe-io bookworm root
chroot root systemctl enable systemd-networkd
: >root/etc/machine-id
rm -f root/etc/ssh/ssh_host_* root/etc/hostname
: >root/etc/resolv.conf
mkdir made
cp root/boot/vmlinuz-* made/vmlinuz
cp root/boot/initrd.img-* made/initrd
truncate -s 1200M made/disk
mkfs.ext4 -q -d root -L root made/disk
`

// debianGuest copies the files of the guest to the directory from which VMs may boot. It builds them only once, because
// that takes minutes.
func debianGuest(t *testing.T, name string) (disk, kernel, initrd string) {
	t.Helper()
	must(t, devcluster.Require(t.Context(), []devcluster.Prerequisite{
		devcluster.Program("mmdebstrap", "mmdebstrap"), devcluster.Program("mkfs.ext4", "e2fsprogs"),
		devcluster.Program("ssh", "openssh-client"),
	}, true, t.Output()))
	cached := filepath.Join(cacheDir(), "cloud-init-guest")
	if _, err := os.Stat(cached); err != nil {
		work := cached + ".new" // on the file system of the cache
		must(t, os.RemoveAll(work))
		must(t, os.MkdirAll(work, 0o755))
		defer os.RemoveAll(work)
		cmd := exec.CommandContext(t.Context(), "unshare", "--mount", "sh", "-c", buildDebian) // it mounts /proc
		cmd.Dir = work
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("build the Debian guest: %v\n%s", err, out[max(0, len(out)-2000):])
		}
		if err := os.Rename(filepath.Join(work, "made"), cached); err != nil {
			t.Fatal(err)
		}
	}
	dir := filepath.Join(devcluster.VMImageDir, name)
	if err := os.CopyFS(dir, os.DirFS(cached)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return filepath.Join(dir, "disk"), filepath.Join(dir, "vmlinuz"), filepath.Join(dir, "initrd")
}

// cloud-init in a Debian guest gets the host name, the SSH keys, the name servers, and the user-data from a Secret. The
// pod is ready when cloud-init is done. Then the command of the container runs with its environment and volumes, and
// its exit code is that of the container.
//
//test:lane test-cloud-init
func TestVirtualMachineCloudInit(t *testing.T) {
	ns := namespace(t, kube)
	disk, kernel, initrd := debianGuest(t, ns)
	t.Parallel() // only now, so that the guest is built once
	createGuestObjects(t, ns)
	if _, err := kube.CoreV1().Secrets(ns).Create(t.Context(), &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "seed"},
		StringData: map[string]string{"config": "#cloud-config\nlocale: C.UTF-8\n" +
			"write_files: [{path: /root/secret, content: s3cret}]\nruncmd: [[sh, -c, 'echo seeded >/root/ran']]\n"},
	}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	key, public := sshKey(t)
	start := time.Now()
	p := create(t, kube, ns, vmPod("debian-guest", guestPod, func(p *corev1.Pod) {
		p.Annotations = map[string]string{
			translate.AnnotationVMKernel: kernel, translate.AnnotationVMInitrd: initrd,
			translate.AnnotationVMCmdline:      "root=/dev/vda rw console=ttyS0",
			translate.AnnotationVMUserDataFrom: "seed/config",
			translate.AnnotationVMSSHKeys:      public,
			translate.AnnotationVMReady:        "cloud-init",
		}
		p.Spec.Volumes = append(p.Spec.Volumes, seedVolume)
		c := &p.Spec.Containers[0]
		c.Image, c.Ports, c.ReadinessProbe = disk, []corev1.ContainerPort{{ContainerPort: 22}}, nil
		c.Command = []string{"sh", "-c", `echo "the command: $(cat /root/ran) $C_greeting $(cat /etc/conf/greeting)"; ` +
			`until [ -e /data/end ]; do sleep 1; done; exit 6`}
		c.Resources = corev1.ResourceRequirements{
			Requests: corev1.ResourceList{
				corev1.ResourceCPU: resource.MustParse("1"), corev1.ResourceMemory: resource.MustParse("512Mi"),
			},
			Limits: corev1.ResourceList{corev1.ResourceEphemeralStorage: resource.MustParse("3Gi")},
		}
	}))
	p = await(t, kube, p, 6*time.Minute, "ready", ready)
	t.Logf("cloud-init was done after %.0f s", time.Since(start).Seconds())
	out, errOut, _ := execIn(t, p, "c", nil, "sh", "-c",
		"cloud-init status; hostname; cat /root/secret /root/ran ~debian/.ssh/authorized_keys; "+
			"ip -br -4 addr show eth0; grep -h DNS= /run/systemd/network/* /etc/systemd/network/*; "+
			"blockdev --getsize64 /dev/vda; df -t ext4 -t tmpfs --output=target,size; /lib64/ld-linux-x86-64.so.2 --help")
	for _, want := range []string{
		"status: done", "debian-guest\n", "s3cret", "seeded", "me@e2e", "10.0.2.15", fmt.Sprint(3 << 30), "/data ", "/mem ",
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
	}
}

// This test runs the example with another SSH key, and with the Debian guest in place of the image on the internet.
//
//test:lane test-cloud-init
func TestExampleVMCloudInit(t *testing.T) {
	ns := namespace(t, kube)
	disk, kernel, initrd := debianGuest(t, ns)
	t.Parallel() // only now, so that the guest is built once
	key, public := sshKey(t)
	manifest, err := os.ReadFile("../../examples/vm-cloud-init/vm.yaml")
	if err != nil {
		t.Fatal(err)
	}
	text := regexp.MustCompile("ssh-ed25519 .*").ReplaceAllString(string(manifest), strings.TrimSpace(public))
	text = regexp.MustCompile("image: https:.*").ReplaceAllString(text, "image: "+disk)
	text = strings.Replace(text, "  annotations:\n", "  annotations:\n"+
		"    "+translate.AnnotationVMKernel+": "+kernel+"\n"+
		"    "+translate.AnnotationVMInitrd+": "+initrd+"\n"+
		"    "+translate.AnnotationVMCmdline+": root=/dev/vda rw console=ttyS0\n", 1)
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
	kubectl(t, "-n", ns, "delete", "--wait", "--timeout=120s", "pod/debian-vm")
}

// sshKey creates an SSH key pair. It returns the file of the private key, and the public key.
func sshKey(t *testing.T) (file, public string) {
	t.Helper()
	file = filepath.Join(t.TempDir(), "key")
	cmd := exec.CommandContext(t.Context(), "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "me@e2e", "-f", file)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("ssh-keygen: %v %s", err, out)
	}
	data, err := os.ReadFile(file + ".pub")
	if err != nil {
		t.Fatal(err)
	}
	return file, string(data)
}

// login runs a command as the default user of Debian, over SSH to the pod's address, until its output is want.
func login(t *testing.T, key string, p *corev1.Pod, command, want string) {
	t.Helper()
	eventually(t, 2*time.Minute, "the command succeeds over SSH", func() error {
		cmd := exec.CommandContext(t.Context(), "ssh", "-i", key, "-o", "StrictHostKeyChecking=no",
			"-o", "UserKnownHostsFile=/dev/null", "-o", "LogLevel=ERROR", "-o", "ConnectTimeout=10", "-o", "BatchMode=yes",
			"debian@"+p.Status.PodIP, command)
		if out, err := cmd.CombinedOutput(); err != nil || string(out) != want {
			return fmt.Errorf("got %q, want %q (error: %v)", out, want, err)
		}
		return nil
	})
}
