package devcluster

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/filelock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/uefi"
)

// Prerequisite is something that must be installed on the machine.
type Prerequisite struct {
	What    string
	Package string // the Debian package that contains it
	Present func() bool
}

// Program returns a prerequisite that is met if the named program is installed. pkg is the program's Debian package.
func Program(name, pkg string) Prerequisite {
	return Prerequisite{name, pkg, program(name)}
}

// DebianKeys returns the prerequisite for downloads from a Debian release. Ubuntu does not have it by default.
func DebianKeys() Prerequisite {
	return Prerequisite{"Debian's keys", "debian-archive-keyring", func() bool { return exists(debianKeyring) }}
}

func program(name string) func() bool {
	return func() bool { return lookPath(name) != "" }
}

func prerequisites(ctx context.Context, o Options) []Prerequisite {
	list := []Prerequisite{
		{"iptables", "iptables", program("iptables")},
		{"ip", "iproute2", program("ip")},
		{"CNI plugins (in " + strings.Join(cniDirs, ", ") + ")", "containernetworking-plugins",
			func() bool { return findCNI() != "" }},
	}
	if o.OnPremNode {
		list = append(list, Program("containerd", "containerd"), Program("runc", "runc"))
	}
	if o.PodNetwork || o.Services {
		list = append(list, Program("nft", "nftables"), Program("nsenter", "util-linux"))
	}
	if o.Clients > 0 {
		list = append(list, Program("unshare", "util-linux"), Program("nsenter", "util-linux"))
	}
	if !o.NoDocker && !o.NoNomad {
		list = append(list,
			Prerequisite{"Docker engine", "docker.io", program("dockerd")},
			Prerequisite{"static busybox", "busybox-static", func() bool { _, err := StaticBusybox(); return err == nil }})
	}
	if o.VMPods {
		list = append(list, Program("qemu-system-x86_64", "qemu-system-x86"), Program("depmod", "kmod"), DebianKeys())
	}
	if !o.VMImage {
		return list
	}
	list = append(list, Prerequisite{"qemu", "qemu-system-x86", program("qemu-system-x86_64")})
	if exists(VMCache(o.VMCacheDir)) {
		return list
	}
	return append(list,
		Prerequisite{"mkfs.fat", "dosfstools", program("mkfs.fat")},
		Prerequisite{"mcopy", "mtools", program("mcopy")},
		DebianKeys())
}

// Prerequisites checks that the programs needed for opts are installed. The error lists the missing programs and their
// Debian packages. If install is true, Prerequisites first tries to install them, which requires root and apt-get.
func Prerequisites(ctx context.Context, opts Options, install bool, out io.Writer) error {
	if err := opts.complete(); err != nil {
		return err
	}
	if opts.VMImage && runtime.GOARCH != "amd64" {
		return fmt.Errorf("the demo's VM needs x86-64, and this machine is %s: use dev up without --vm-image", runtime.GOARCH)
	}
	list := prerequisites(ctx, opts)
	if install && opts.VMImage {
		// Only some images need these, so a cluster starts without them.
		list = append(list, Program("qemu-img", "qemu-utils"),
			Prerequisite{"UEFI firmware", "ovmf", func() bool { return len(uefi.System.Find()) > 0 }})
	}
	if err := Require(ctx, list, install, out); err != nil || !install || opts.NoDocker || opts.NoNomad {
		return err
	}
	// Only Debian 13 and later have this package. Elsewhere, the program has come with the engine.
	return Require(ctx, []Prerequisite{Program("docker", "docker-cli")}, install, out)
}

// installLock is the lock file that allows only one package installation at a time. apt-get fails if another apt-get
// is running.
const installLock = "/run/lock/nomad-kubelet-install"

// installLog has the output of the last package installation.
const installLog = "/var/log/nomad-kubelet-apt.log"

// Require checks that the listed programs are installed. If install is true, Require tries to install the missing ones,
// which needs root and apt-get.
func Require(ctx context.Context, list []Prerequisite, install bool, out io.Writer) error {
	err := missingError(list)
	if err == nil || !install || os.Geteuid() != 0 || lookPath("apt-get") == "" {
		return err
	}
	lock, err := filelock.Exclusive(ctx, installLock)
	if err != nil {
		return fmt.Errorf("wait for another installation: %w", err)
	}
	defer lock.Close()
	missing := missingError(list) // another process may have installed them while we waited for the lock
	if missing == nil {
		return nil
	}
	packages := missingPackages(list)
	fmt.Fprintf(out, "Installing Debian packages: %s\n  log: %s\n", strings.Join(packages, " "), installLog)
	if err := aptInstall(ctx, packages, installLog); err != nil {
		return fmt.Errorf("%w\n%w", err, missing)
	}
	return missingError(list)
}

// aptInstall installs packages, and writes apt's output to a file. An error has the end of that output.
func aptInstall(ctx context.Context, packages []string, logFile string) error {
	log, err := os.Create(logFile)
	if err != nil {
		return fmt.Errorf("create the log of apt-get: %w", err)
	}
	defer log.Close()
	for _, args := range [][]string{
		{"update", "-q"},
		append([]string{"install", "-q", "-y", "--no-install-recommends"}, packages...),
	} {
		cmd := exec.CommandContext(ctx, "apt-get", args...)
		cmd.Env = append(os.Environ(), "DEBIAN_FRONTEND=noninteractive")
		cmd.Stdout, cmd.Stderr = log, log
		if err := cmd.Run(); err != nil {
			return fmt.Errorf("apt-get %s: %w\n  log: %s\n%s", args[0], err, logFile, indent(tailFile(logFile, 12)))
		}
	}
	return nil
}

// missingPackages returns the packages of the missing prerequisites.
func missingPackages(list []Prerequisite) (packages []string) {
	for _, p := range list {
		if !p.Present() && !slices.Contains(packages, p.Package) {
			packages = append(packages, p.Package)
		}
	}
	return packages
}

// missingError returns an error that lists the missing prerequisites and how to install
// them, or nil.
func missingError(list []Prerequisite) error {
	var names []string
	for _, p := range list {
		if !p.Present() {
			names = append(names, p.What+" (package "+p.Package+")")
		}
	}
	if len(names) == 0 {
		return nil
	}
	return fmt.Errorf("missing: %s\non Debian or Ubuntu: sudo apt-get install --no-install-recommends %s",
		strings.Join(names, ", "), strings.Join(missingPackages(list), " "))
}
