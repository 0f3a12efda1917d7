package memcgroup

import "testing"

func TestOOMCounter(t *testing.T) {
	for cgroups, want := range map[string]string{
		"0::/nomad.slice/docker-1.scope\n":                       "/sys/fs/cgroup/nomad.slice/docker-1.scope/memory.events",
		"0::/other\n5:cpu,cpuacct:/docker/1\n4:memory:/docker/1": "/sys/fs/cgroup/memory/docker/1/memory.oom_control",
		"": "",
	} {
		if got := oomCounterIn(cgroups); got != want {
			t.Errorf("%q: got %q, want %q", cgroups, got, want)
		}
	}
}
