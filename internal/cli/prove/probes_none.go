package prove

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"
	"github.com/moby/moby/client"
	"github.com/prometheus/procfs"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
)

// probeNetworkNone tries the job of a pod without a pause container. A device that it adds represents the pod network.
func probeNetworkNone(ctx context.Context, t *trial) error {
	const server, host = "192.0.2.53", "inside"
	main := container("echo $(hostname; grep ^name /etc/resolv.conf; ls /sys/class/net | grep eth) end >/alloc/seen; " + idle)
	j := t.job(main.SetConfig("network_mode", "none").SetConfig("hostname", host))
	j.group.Networks = []*api.NetworkResource{{Mode: "host", DNS: &api.DNSConfig{Servers: []string{server}}}}
	if err := j.start(ctx); err != nil {
		return err
	}
	want := []string{host, "nameserver", server, "end"}
	if err := j.await(ctx, "the container's output", func() bool { return slices.Contains(j.words("seen"), "end") }); err != nil {
		return err
	} else if seen := j.words("seen"); !slices.Equal(seen, want) {
		return fmt.Errorf("want the host name, the name server and no device %q, got %q", want, seen)
	}
	if _, err := t.docker.ContainerInspect(ctx, assume.SandboxName(j.alloc.ID), client.ContainerInspectOptions{}); err == nil {
		return errors.New("want no pause container")
	}
	c, err := t.docker.ContainerInspect(ctx, assume.ContainerName(j.alloc.ID, mainTask), client.ContainerInspectOptions{})
	if err != nil {
		return err
	}
	if err := t.checkNetworkSetup(c.Container.State.Pid); err != nil {
		return err
	}
	// The script holds the namespace, as the agent does, until Docker has removed the container.
	const script = `exec 3</proc/$1/ns/net; in="nsenter --net=/proc/self/fd/3"
		$in ip link add eth0 up type veth peer name peer && $in ip address add 192.0.2.1/24 dev eth0 && kill -9 $1 || exit
		while [ -e "$2" ]; do sleep 0.1; done; $in ip -brief address show up`
	info, err := t.docker.Info(ctx, client.InfoOptions{})
	if err != nil {
		return err
	}
	out, err := t.machine.Command(ctx, "sh", "-c", script, "sh", fmt.Sprint(c.Container.State.Pid),
		assume.ContainerConfig(info.Info.DockerRootDir, c.Container.ID)).CombinedOutput()
	if err != nil || !strings.Contains(string(out), "192.0.2.1/24") {
		return errors.Join(fmt.Errorf("want the namespace's device after the container's end, got %s", out), err)
	}
	return nil
}

// checkNetworkSetup reads what Docker does to the network of the container with a process ID, in its specification.
func (t *trial) checkNetworkSetup(pid int) error {
	proc, err := procfs.NewFS(t.machine.Path("/proc"))
	if err != nil {
		return err
	}
	process, err := proc.Proc(pid)
	if err != nil {
		return err
	}
	stat, err := process.Stat()
	if err != nil {
		return err
	}
	var spec struct {
		Hooks map[string][]struct{ Args []string }
		Linux struct{ Sysctl map[string]string }
	}
	data, err := os.ReadFile(t.machine.Path(fmt.Sprintf("/proc/%d/cwd/config.json", stat.PPID))) // the shim runs in the bundle
	if err := errors.Join(err, json.Unmarshal(data, &spec)); err != nil {
		return fmt.Errorf("read the container's specification: %w", err)
	}
	for stage, hooks := range spec.Hooks {
		for _, hook := range hooks {
			if stage != "prestart" || !slices.Contains(hook.Args, assume.NetworkHook) {
				return fmt.Errorf("want no hook but %s, got the %s hook %q", assume.NetworkHook, stage, hook.Args)
			}
		}
	}
	maps.DeleteFunc(spec.Linux.Sysctl, func(name, value string) bool { return assume.NetworkSysctls[name] == value })
	if len(spec.Linux.Sysctl) > 0 {
		return fmt.Errorf("want only the known sysctls, got %v", spec.Linux.Sysctl)
	}
	return nil
}
