package podcgroup

import (
	"strings"
	"testing"
)

// qemu stays in each cgroup that Nomad has made for its task, and leaves those of Nomad itself.
func TestPlaceOfVM(t *testing.T) {
	for name, c := range map[string]struct {
		parent, current string
		v2              bool
		dirs, own       string
	}{
		"v1": {
			current: "4:freezer:/\n3:pids:/system.slice/nomad.service\n2:memory:/\n1:cpu,cpuacct:/\n",
			dirs:    "/cpu,cpuacct/nomad/vm_a1 /memory/nomad/vm_a1 /pids/nomad/vm_a1",
			own:     "/pids/nomad/vm_a1 /memory/nomad/vm_a1 /cpu,cpuacct/nomad/vm_a1",
		},
		"v1 with some of the task": {
			parent: "/other", current: "3:pids:/\n2:memory:/other/a1.c\n1:cpu:/other/a1.c\n",
			dirs: "/cpu/other/a1.c /memory/other/a1.c /pids/other/vm_a1", own: "/pids/other/vm_a1",
		},
		"v2": {
			v2: true, current: "1:net_cls:/\n0::/system.slice/nomad.service\n",
			dirs: strings.Repeat("/nomad.slice/vm_a1/qemu ", 3), own: "/nomad.slice/vm_a1/qemu",
		},
		"v2 again": {
			v2: true, parent: "b.slice", current: "0::/b.slice/vm_a1/qemu\n",
			dirs: strings.Repeat("/b.slice/vm_a1/qemu ", 3), own: "/b.slice/vm_a1/qemu",
		},
		"v2 of the task": {
			v2: true, current: "0::/nomad.slice/share.slice/a1.c.scope\n",
			dirs: strings.Repeat("/nomad.slice/share.slice/a1.c.scope ", 3),
		},
	} {
		p, err := VM{Allocation: "a1", Parent: c.parent}.place(c.current, c.v2)
		short := func(dirs ...string) string { return strings.ReplaceAll(strings.Join(dirs, " "), "/sys/fs/cgroup", "") }
		dirs, own := short(p.Dirs["cpu"], p.Dirs["memory"], p.Dirs["pids"]), short(p.Own...)
		if err != nil || dirs != strings.TrimSpace(c.dirs) || own != c.own {
			t.Errorf("%s: got %q, own %q and error %v, want %q and %q", name, dirs, own, err, c.dirs, c.own)
		}
	}
	if _, err := (VM{Allocation: "a1"}).place("2:pids:/\n1:cpu:/\n", false); err == nil {
		t.Error("got no error for a kernel without the memory controller")
	}
}

func TestWeightIsThatOfRunc(t *testing.T) {
	for runc, weights := range map[string]map[int]int{
		"runc version 1.1.15+ds1\ncommit: a": {0: 1, 100: 4, 1000: 39, 1 << 20: 10000},
		"":                                   {1000: 39},
		"runc version 1.3.2\n":               {2: 1, 100: 17, 1000: 99, 1024: 100, 1 << 18: 10000},
		"runc version 1.10.0-rc.1\n":         {1000: 99},
	} {
		for shares, want := range weights {
			if got := weightOf(runc, shares); got != want {
				t.Errorf("%q, %d shares: got weight %d, want %d", runc, shares, got, want)
			}
		}
	}
}
