// Package hostcheck checks whether the operating system of a Nomad client can run pods.
package hostcheck

import (
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/util/version"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod/vmparts"
)

const (
	// oldestKernel is the first version of Linux with openat2(2), which the runtime needs.
	oldestKernel = "5.6"
	// inotifyInstances is enough for 250 pods with three containers. With cgroup v2, each container holds an instance,
	// and so does each pod's sandbox.
	inotifyInstances = 1024
	// processIDs is the highest kernel.pid_max of 64-bit Linux, and the default of systemd.
	processIDs = 1 << 22
)

// ProcessIDsFile, below /etc, has the setting ProcessIDs. With it, the kernel seldom uses the ID of a process again.
const ProcessIDsFile, ProcessIDs = "sysctl.d/90-nomad-kubelet-pids.conf", "kernel.pid_max = 4194304"

// Kernel returns a warning if a release of Linux, as uname -r prints it, is too old. It is only a warning, because
// distributions add newer system calls to old kernels.
func Kernel(where, release string) []report.Check {
	v, err := version.ParseGeneric(release)
	if err != nil || v.AtLeast(version.MustParseGeneric(oldestKernel)) {
		return nil
	}
	return []report.Check{{Where: where, What: "kernel", Result: report.Warn, Found: release,
		Breaks: "containers may fail to start", Remedy: "upgrade to Linux " + oldestKernel + " or later"}}
}

// Docker has the settings of Docker that affect pods, with their keys in daemon.json.
type Docker struct {
	SELinux     bool `json:"selinux-enabled"`
	LiveRestore bool `json:"live-restore"`
	// Effective is true if the running engine has reported the settings. daemon.json lacks those that are set by flags.
	Effective bool `json:"-"`
}

// hasProgram reports whether a program is on the PATH of a service of systemd.
func hasProgram(root fs.FS, name string) bool {
	return slices.ContainsFunc([]string{"usr/local/sbin", "usr/local/bin", "usr/sbin", "usr/bin"}, func(dir string) bool {
		_, err := fs.Stat(root, dir+"/"+name)
		return err == nil
	})
}

// Machine returns the problems of the machine with the given root directory.
func Machine(root fs.FS, docker Docker) []report.Check {
	const where = "this machine"
	read := func(path string) string {
		data, _ := fs.ReadFile(root, path) // a missing file means that the kernel lacks the feature
		return strings.TrimSpace(string(data))
	}
	problems := Kernel(where, read("proc/sys/kernel/osrelease"))
	n, err := strconv.Atoi(read("proc/sys/fs/inotify/max_user_instances"))
	if cgroupV2 := read("sys/fs/cgroup/cgroup.controllers") != ""; cgroupV2 && err == nil && n < inotifyInstances {
		problems = append(problems, report.Check{Where: where, What: "inotify instances", Result: report.Warn,
			Found:  strconv.Itoa(n),
			Breaks: fmt.Sprintf("with about %d pods, the agent cannot restart, and VMs cannot start", n/2),
			Remedy: fmt.Sprintf("echo fs.inotify.max_user_instances=%d > /etc/sysctl.d/90-nomad-kubelet.conf\n"+
				"sysctl --system", inotifyInstances)})
	}
	if n, err := strconv.Atoi(read("proc/sys/kernel/pid_max")); err == nil && n < processIDs {
		problems = append(problems, report.Check{Where: where, What: "process IDs", Result: report.Warn,
			Found:  strconv.Itoa(n),
			Breaks: "a restart of Nomad before 1.9.1 is more likely to kill a process of a pod (docs/design/client.md)",
			Remedy: "run nomad-kubelet client-setup --apply, and then: sysctl -p /etc/" + ProcessIDsFile})
	}
	if read("sys/fs/selinux/enforce") == "1" && (docker.SELinux || !docker.Effective) {
		c := report.Check{Where: where, What: "SELinux", Result: report.Warn, Found: "enforcing",
			Breaks: "if Docker uses SELinux, containers cannot use their volumes",
			Remedy: "if docker info lists selinux, remove selinux-enabled from Docker's settings and flags"}
		if docker.SELinux {
			c.Found += ", and Docker has selinux-enabled"
		}
		problems = append(problems, c)
	}
	if _, err := fs.Stat(root, vmparts.RHELQemu[1:]); err == nil && !hasProgram(root, qemu) {
		problems = append(problems, report.Check{Where: where, What: "qemu", Result: report.Warn,
			Found: "only at " + vmparts.RHELQemu, Breaks: "Nomad does not find it, so this client gets no VMs and no VM pods",
			Remedy: "ln -s " + vmparts.RHELQemu + " /usr/local/bin/" + qemu})
	}
	if hasProgram(root, qemu) && !hasProgram(root, "qemu-img") {
		problems = append(problems, report.Check{Where: where, What: "qemu-img", Result: report.Warn, Found: "missing",
			Breaks: "VMs cannot use images in the formats VMDK, VHD, VHDX, VDI and OVA",
			Remedy: "install the package qemu-utils (qemu-img on RHEL)"})
	}
	if docker.LiveRestore {
		problems = append(problems, report.Check{Where: where, What: "Docker's live-restore", Result: report.Warn,
			Found: "on", Breaks: "Nomad stops the containers anyway when Docker restarts",
			Remedy: "drain this client before you restart Docker (docs/operate/clients.md)"})
	}
	return problems
}
