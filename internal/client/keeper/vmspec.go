package keeper

import (
	"cmp"
	"path/filepath"
	"slices"

	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
)

// fitToGuest replaces what Docker has written for the client's kernel. The pod has the guest's own namespaces for the
// network, IPC and the host name.
func (v *vm) fitToGuest(c *container) {
	linux := c.spec.Linux
	pids := specs.LinuxNamespace{Type: specs.PIDNamespace}
	if v.SharePID {
		pids.Path = filepath.Join(guestapi.ProcessesDir, guestapi.PauseID, guestapi.PIDNamespace)
	} else if c.Target != "" {
		pids.Path = filepath.Join(guestapi.ProcessesDir, c.Target, guestapi.PIDNamespace)
	}
	c.spec.Hostname, c.spec.Domainname, c.spec.Linux = "", "", &specs.Linux{
		Namespaces:  []specs.LinuxNamespace{pids, {Type: specs.MountNamespace}, {Type: specs.CgroupNamespace}},
		CgroupsPath: filepath.Join(guestapi.Cgroup, c.id), Resources: guestResources(linux.Resources),
		MaskedPaths: linux.MaskedPaths, ReadonlyPaths: linux.ReadonlyPaths,
	}
	if c.Rights.Seccomp {
		c.spec.Linux.Seccomp = linux.Seccomp
	}
	if c.Rights.Privileged {
		privilege(&c.spec)
	}
	fitProcess(c.spec.Process)
}

// fitProcess lowers the limit of open files to the most that the guest's kernel allows by default (fs.nr_open).
func fitProcess(p *specs.Process) {
	for i := range p.Rlimits {
		if l := &p.Rlimits[i]; l.Type == "RLIMIT_NOFILE" {
			l.Hard, l.Soft = min(l.Hard, 1<<20), min(l.Soft, 1<<20)
		}
	}
}

// guestResources keeps what means the same in cgroup v2 of another machine.
func guestResources(client *specs.LinuxResources) *specs.LinuxResources {
	client = cmp.Or(client, &specs.LinuxResources{})
	cpu, memory := cmp.Or(client.CPU, &specs.LinuxCPU{}), cmp.Or(client.Memory, &specs.LinuxMemory{})
	return &specs.LinuxResources{
		CPU:    &specs.LinuxCPU{Shares: cpu.Shares, Quota: cpu.Quota, Period: cpu.Period},
		Memory: &specs.LinuxMemory{Limit: memory.Limit}, Pids: client.Pids,
		Devices: []specs.LinuxDeviceCgroup{{Allow: false, Access: "rwm"}}, // runc adds the usual ones
		Unified: map[string]string{"memory.oom.group": "1"},
	}
}

// privilege gives a container the guest's devices, and lets it write to /proc, /sys and its cgroups.
func privilege(spec *specs.Spec) {
	spec.Linux.MaskedPaths, spec.Linux.ReadonlyPaths = nil, nil
	spec.Linux.Resources.Devices[0].Allow = true
	for i := range spec.Mounts {
		switch m := &spec.Mounts[i]; {
		case m.Type == "sysfs" || m.Type == "cgroup":
			m.Options = slices.DeleteFunc(m.Options, func(o string) bool { return o == "ro" })
		case m.Type == "tmpfs" && m.Destination == "/dev":
			*m = specs.Mount{Destination: "/dev", Type: "bind", Source: "/dev", Options: []string{"bind"}}
		}
	}
}
