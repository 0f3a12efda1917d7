package hostcheck

import (
	"testing"
	"testing/fstest"
)

func TestMachine(t *testing.T) {
	const (
		kernel  = "proc/sys/kernel/osrelease"
		inotify = "proc/sys/fs/inotify/max_user_instances"
		cgroups = "sys/fs/cgroup/cgroup.controllers"
		selinux = "sys/fs/selinux/enforce"
	)
	type files = map[string]string
	for _, c := range []struct {
		files  files
		docker Docker
		want   string
	}{
		{files: files{kernel: "6.12.38+deb13-amd64", inotify: "1024", cgroups: "cpu pids"}},
		{files: files{kernel: "5.10.0-30-amd64", inotify: "128"}},
		{files: files{kernel: "5.4.0-216-generic"}, want: "kernel: 5.4.0-216-generic"},
		{files: files{inotify: "128", cgroups: "cpu pids"}, want: "inotify instances: 128"},
		{files: files{"proc/sys/kernel/pid_max": "32768"}, want: "process IDs: 32768"},
		{files: files{"proc/sys/kernel/pid_max": "4194304"}},
		{files: files{selinux: "0"}, docker: Docker{SELinux: true}},
		{files: files{selinux: "1"}, want: "SELinux: enforcing"},
		{files: files{selinux: "1"}, docker: Docker{Effective: true}},
		{files{selinux: "1"}, Docker{SELinux: true, Effective: true}, "SELinux: enforcing, and Docker has selinux-enabled"},
		{files{selinux: "1"}, Docker{SELinux: true}, "SELinux: enforcing, and Docker has selinux-enabled"},
		{files: files{"usr/bin/qemu-system-x86_64": ""}, want: "qemu-img: missing"},
		{files: files{"usr/bin/qemu-system-x86_64": "", "usr/local/bin/qemu-img": ""}},
		{files: files{"usr/libexec/qemu-kvm": ""}, want: "qemu: only at /usr/libexec/qemu-kvm"},
		{files: files{"usr/libexec/qemu-kvm": "", "usr/local/bin/qemu-system-x86_64": "", "usr/bin/qemu-img": ""}},
		{docker: Docker{LiveRestore: true}, want: "Docker's live-restore: on"},
	} {
		root := fstest.MapFS{}
		for path, text := range c.files {
			root[path] = &fstest.MapFile{Data: []byte(text + "\n")}
		}
		got := ""
		for _, p := range Machine(root, c.docker) {
			got += p.What + ": " + p.Found
		}
		if got != c.want {
			t.Errorf("%v with %+v: got %q, want %q", c.files, c.docker, got, c.want)
		}
	}
}
