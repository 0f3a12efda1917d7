// Package host tests a Nomad client with a current operating system: Debian 13 with systemd, cgroup v2 and Debian's
// Docker, in an emulated VM.
package host

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

const (
	// The addresses of the test and of the VM. testdata/disk.sh has them, too.
	ownAddress, vmAddress = "10.77.0.1", "10.77.0.2"
	// podSubnet is Nomad's default.
	podSubnet = "172.26.64.0/20"
	// patience limits each wait. The VM is emulated, so everything on it is slow.
	patience = 5 * time.Minute
	// debianVariable has the path of the result of testdata/debian.sh, in the process that runs the tests.
	debianVariable = "HOST_TEST_DEBIAN"
)

// repository returns the absolute path of a file of the repository.
func repository(file string) string { return filepath.Join(testbed.Root, file) }

func TestMain(m *testing.M) {
	need.MachineForMain()
	if os.Getenv(debianVariable) != "" {
		os.Exit(m.Run())
	}
	if err := runIsolated(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, "host:", err)
		os.Exit(1)
	}
}

// runIsolated downloads what the tests need, and runs them in new namespaces. Their network has no route to the
// outside. When they end, even by a crash, the kernel removes their processes, devices and mounts.
func runIsolated(ctx context.Context) error {
	if os.Geteuid() != 0 {
		return errors.New("root is required")
	}
	if err := devcluster.Prerequisites(ctx, devcluster.Options{Dir: "."}, true, os.Stdout); err != nil {
		return err
	}
	err := devcluster.Require(ctx, []devcluster.Prerequisite{
		devcluster.Program("debootstrap", "debootstrap"), devcluster.Program("mke2fs", "e2fsprogs"),
		devcluster.Program("ssh", "openssh-client"),
	}, true, os.Stdout)
	if err != nil {
		return err
	}
	if err := devcluster.BuildVMImage(ctx, testbed.Cache); err != nil {
		return err
	}
	archive, err := debian()
	if err != nil {
		return err
	}
	cmd := exec.Command("unshare", append([]string{"--net", "--pid", "--mount-proc", "--kill-child"}, os.Args...)...)
	cmd.Env = append(os.Environ(), debianVariable+"="+archive)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd.Run()
}

// debian returns the path of the result of testdata/debian.sh. It runs the script only if the cache lacks the result.
func debian() (string, error) {
	script, cache := repository("test/host/testdata/debian.sh"), repository(".dev/test-cache")
	text, err := os.ReadFile(script)
	if err != nil {
		return "", err
	}
	archive := fmt.Sprintf("%s/debian-%.6x.tar", cache, sha256.Sum256(text))
	if _, err := os.Stat(archive); err == nil {
		return archive, nil
	}
	fmt.Println("Installing Debian into", archive)
	cmd := exec.Command("unshare", "--mount", "sh", script) // debootstrap mounts /proc and /sys
	cmd.Dir = cache + "/debian"
	if err := errors.Join(os.RemoveAll(cmd.Dir), os.MkdirAll(cmd.Dir, 0o755)); err != nil {
		return "", err
	}
	defer os.RemoveAll(cmd.Dir)
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("%s: %w\n%s", script, err, out)
	}
	return archive, os.Rename(cmd.Dir+"/root.tar", archive)
}

var must = testbed.Must

// try runs a program, and returns its standard output.
func try(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	out, err := exec.CommandContext(ctx, args[0], args[1:]...).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%s: %w\n%s%s", strings.Join(args, " "), err, out, exit.Stderr)
	}
	return strings.TrimSpace(string(out)), err
}

// run is [try] for a program that must succeed.
func run(t *testing.T, args ...string) string {
	t.Helper()
	out, err := try(args...)
	must(t, err)
	return out
}

// until repeats check until it returns nil.
func until(t *testing.T, what string, check func() error) {
	t.Helper()
	start := time.Now()
	testbed.Eventually(t, patience, what, func() error {
		if console, _ := os.ReadFile("console.log"); strings.Contains(string(console), "Kernel panic") {
			t.Fatalf("the VM's kernel has crashed; see test-host in CONTRIBUTING.md:\n%s", console)
		}
		return check()
	})
	t.Logf("after %.0f s, %s", time.Since(start).Seconds(), what)
}

// onVM returns the command that runs a shell script on the VM.
func onVM(script string) []string {
	return []string{"ssh", "-F", "none", "-i", "key", "-o", "BatchMode=yes", "-o", "ConnectTimeout=20",
		"-o", "ServerAliveInterval=20", "-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=known_hosts",
		"root@" + vmAddress, "set -e; " + script}
}

// boot creates the VM in the current directory, and starts it. Its console and journal are logs of the cluster.
// qemu gets the flags in addition. boot returns its command.
func boot(t *testing.T, slot *testbed.Slot, flags ...string) []string {
	logs := filepath.Join(slot.Dir(), "logs")
	must(t, os.Mkdir(logs, 0o755))
	must(t, os.Symlink(logs+"/console.log", "console.log"))
	busybox, err := devcluster.StaticBusybox()
	must(t, err)
	run(t, "sh", repository("test/host/testdata/disk.sh"), os.Getenv(debianVariable), testbed.Bin, busybox,
		fmt.Sprint(slot.Ports.NomadRPC))
	run(t, "sh", "-ec", `ip link set lo up; ip tuntap add tap0 mode tap; ip link set tap0 up
		ip address add `+ownAddress+`/24 dev tap0; ip route add `+podSubnet+` via `+vmAddress)
	t.Cleanup(func() { run(t, "ip", "link", "delete", "tap0") })
	qemu := []string{"./qemu", "-accel", "tcg,tb-size=1024", "-cpu", "qemu64", "-smp", "2", "-m", "3072",
		"-nodefaults", "-display", "none", "-daemonize", "-kernel", "vmlinuz", "-initrd", "initrd.img",
		"-append", "root=/dev/vda rw console=ttyS0 mitigations=off quiet",
		"-drive", "file=disk.img,format=raw,if=virtio,cache=unsafe", "-device", "virtio-rng-pci",
		"-netdev", "tap,id=n,ifname=tap0,script=no,downscript=no", "-device", "virtio-net-pci,netdev=n,romfile=",
		"-serial", "file:" + logs + "/console.log", "-pidfile", "qemu.pid"}
	qemu = append(qemu, flags...)
	run(t, qemu...)
	pidFile, err := filepath.Abs("qemu.pid")
	must(t, err)
	t.Cleanup(func() {
		defer run(t, "sh", "-c", "kill -KILL $(cat "+pidFile+")")
		if !t.Failed() {
			return
		}
		journal, _ := try(onVM("journalctl; tail -n 200 /var/lib/nomad/alloc/*/alloc/logs/agent.stderr.*")...)
		must(t, os.WriteFile(logs+"/journal.log", []byte(journal), 0o644))
	})
	return qemu
}

// awaitBoot waits until the VM has started all services, and returns the ID of this boot. It ignores the boot `old`.
func awaitBoot(t *testing.T, old string) (id string) {
	t.Helper()
	until(t, "the VM has booted", func() (err error) {
		id, err = try(onVM("systemctl is-active --quiet nomad; cat /proc/sys/kernel/random/boot_id")...)
		if err == nil && id == old {
			err = errors.New("it has not shut down")
		}
		return err
	})
	return id
}
