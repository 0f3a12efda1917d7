// Package debianguest builds a guest like Debian's cloud image: with cloud-init and sshd, and without qemu-guest-agent.
package debianguest

import (
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// build makes the kernel, the initial RAM disk, and a disk with the root file system. Debian also publishes its disks
// as the file disk.raw in a tar.xz.
const build = `set -e
packages=systemd-sysv,dbus,udev,python3-cffi-backend,cloud-init
packages=$packages,openssh-server,iproute2,locales,linux-image-cloud-amd64
mmdebstrap --variant=apt --include=$packages,e2fsprogs,mount --dpkgopt=force-unsafe-io bookworm root
chroot root systemctl enable systemd-networkd
: >root/etc/machine-id
rm -f root/etc/ssh/ssh_host_* root/etc/hostname
: >root/etc/resolv.conf
mkdir made
cp root/boot/vmlinuz-* made/vmlinuz
cp root/boot/initrd.img-* made/initrd
truncate -s 1200M disk.raw
mkfs.ext4 -q -d root -L root disk.raw
tar -cS disk.raw | xz -0 >made/disk.tar.xz
`

// A Guest has what a pod needs to boot it.
type Guest struct {
	Image       string
	Annotations map[string]string
}

// users counts the tests that have the installed copy.
var users atomic.Int32

// Install copies the guest to the directory from which the VMs of a running cluster may boot. It builds the guest only
// if the cache lacks it, because that takes minutes. Calls must not overlap.
func Install(tb testing.TB, cache string) Guest {
	tb.Helper()
	testbed.Must(tb, devcluster.Require(tb.Context(), []devcluster.Prerequisite{
		devcluster.Program("mmdebstrap", "mmdebstrap"), devcluster.Program("mkfs.ext4", "e2fsprogs"),
		devcluster.Program("xz", "xz-utils"), devcluster.Program("ssh", "openssh-client"),
	}, true, tb.Output()))
	name := fmt.Sprintf("debian-guest-%.6x", sha256.Sum256([]byte(build)))
	cached, dir := filepath.Join(cache, name), filepath.Join(devcluster.VMImageDir, name)
	makeOnce(tb, cached, func(work string) error {
		cmd := exec.CommandContext(tb.Context(), "unshare", "--mount", "sh", "-c", build) // it mounts /proc
		cmd.Dir = work
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("build the Debian guest: %w\n%s", err, out[max(0, len(out)-2000):])
		}
		return nil
	})
	// Parallel tests share this copy, so that the agent unpacks it once.
	users.Add(1)
	tb.Cleanup(func() {
		if users.Add(-1) == 0 {
			os.RemoveAll(dir)
		}
	})
	makeOnce(tb, dir, func(work string) error { return os.CopyFS(filepath.Join(work, "made"), os.DirFS(cached)) })
	return Guest{filepath.Join(dir, "disk.tar.xz"), map[string]string{
		translate.AnnotationVMKernel:  filepath.Join(dir, "vmlinuz"),
		translate.AnnotationVMInitrd:  filepath.Join(dir, "initrd"),
		translate.AnnotationVMCmdline: "root=/dev/vda rw console=ttyS0",
	}}
}

// makeOnce creates a missing directory. fill must create it under the name "made" in a temporary one.
func makeOnce(tb testing.TB, dir string, fill func(work string) error) {
	tb.Helper()
	if _, err := os.Stat(dir); err == nil {
		return
	}
	work := dir + ".new"
	testbed.Must(tb, os.RemoveAll(work))
	testbed.Must(tb, os.MkdirAll(work, 0o755))
	defer os.RemoveAll(work)
	testbed.Must(tb, fill(work))
	testbed.Must(tb, os.Rename(filepath.Join(work, "made"), dir))
}

// SSHKey creates an SSH key pair. It returns the file of the private key, and the public key.
func SSHKey(tb testing.TB) (file, public string) {
	tb.Helper()
	file = filepath.Join(tb.TempDir(), "key")
	cmd := exec.CommandContext(tb.Context(), "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "me@e2e", "-f", file)
	if out, err := cmd.CombinedOutput(); err != nil {
		tb.Fatalf("ssh-keygen: %v %s", err, out)
	}
	data, err := os.ReadFile(file + ".pub")
	testbed.Must(tb, err)
	return file, string(data)
}

// SSHOptions returns the options with which ssh and scp log in with a key, and ask nothing.
func SSHOptions(key string) []string {
	return []string{"-i", key, "-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null",
		"-o", "LogLevel=ERROR", "-o", "ConnectTimeout=10", "-o", "BatchMode=yes"}
}
