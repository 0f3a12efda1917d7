// Package debianguest builds a guest like the cloud image of Debian 13: with cloud-init, sshd, netplan and
// systemd-resolved, and without qemu-guest-agent.
package debianguest

import (
	"crypto/sha256"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

//go:embed build.sh
var build string

// users counts the tests that have the installed copy.
var users atomic.Int32

// Install copies the guest to the directory from which the VMs of a running cluster may boot, and returns its path. It
// builds the guest only if the cache lacks it, because that takes minutes. Calls must not overlap.
func Install(tb testing.TB, cache string) (image string) {
	tb.Helper()
	testbed.Must(tb, devcluster.Require(tb.Context(), []devcluster.Prerequisite{
		devcluster.Program("mmdebstrap", "mmdebstrap"), devcluster.Program("mkfs.ext4", "e2fsprogs"),
		devcluster.Program("xz", "xz-utils"), devcluster.Program("ssh", "openssh-client"),
		devcluster.Program("syslinux", "syslinux"), devcluster.Program("mcopy", "mtools"),
		devcluster.Program("mkfs.fat", "dosfstools"), devcluster.Program("sfdisk", "fdisk"),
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
	return filepath.Join(dir, "disk.tar.xz")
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
