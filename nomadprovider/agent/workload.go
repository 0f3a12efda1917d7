package agent

import (
	"context"
	"io"
	"syscall"

	crirc "k8s.io/cri-streaming/pkg/streaming/remotecommand"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/keeperapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/netdial"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/gvisor"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/probes"
)

// A workload is what runs for one container of a pod. Only this file chooses its kind.
type workload interface {
	podPorts
	// Exec runs a command and returns the exit code. If ctx ends first, Exec returns at once. A command in a container
	// then gets the signal.
	Exec(ctx context.Context, argv []string, s streams, signal syscall.Signal) (code int, err error)
	// Probe is Exec for a probe or a hook.
	Probe(ctx context.Context, argv []string, out io.Writer) (code int, err error)
	// Attach fits the options to the main process, and returns the way to its streams.
	Attach(ctx context.Context, o *crirc.Options) (attachment, error)
	// Signal sends a signal, such as "SIGTERM", to the main process.
	Signal(ctx context.Context, signal string) error
	// Usage measures the workload, and on request its network.
	Usage(ctx context.Context, network bool) (agentapi.Usage, error)
	// SlowUsage reports whether Usage can need most of a request's time, so that it must not wait for others.
	SlowUsage() bool
	// Logging reports whether the log can still grow.
	Logging(ctx context.Context) bool
}

// podPorts is the part of a [workload] that all containers of a pod have in common.
type podPorts interface {
	// Dial connects to a port on the pod's localhost. in is the pod's network namespace.
	Dial(ctx context.Context, in *netdial.Namespace, port int) (halfCloser, error)
	// Dialer returns how probes and hooks connect to an address.
	Dialer(in *netdial.Namespace) probes.Dial
}

// A dockerWorkload gets its commands through Docker, which cannot signal them.
type dockerWorkload interface {
	workload
	// SignalCommand sends a signal to the command with Docker's ID. target is its process or process group on the
	// client, as in kill(2).
	SignalCommand(ctx context.Context, command string, target int, signal syscall.Signal) error
}

// An attachment connects streams to a main process, until ctx or the output ends.
type attachment func(ctx context.Context, s streams) error

// halfCloser is a connection that can end its output and continue to read.
type halfCloser interface {
	io.ReadWriteCloser
	CloseWrite() error
}

// workloadOf returns the workload with an [agentapi.ContainerName]. If there is none, its methods report that.
func (a *Agent) workloadOf(name string) workload {
	if m := a.vmOf(name); m != nil {
		return vmWorkload{a, m}
	}
	return a.inDocker(podruns.Allocation(name), name)
}

// inDocker is [Agent.workloadOf] for a name that is no VM's.
func (a *Agent) inDocker(allocation, name string) dockerWorkload {
	c := containerWorkload{a, name}
	if keeper := keeperapi.Of(allocation); keeper.ID != "" {
		return kernelWorkload{c, keeper}
	}
	if sandbox, err := gvisor.Of(allocation); sandbox != nil || err != nil {
		return sandboxWorkload{c, sandbox, err}
	}
	return c
}

// portsOf returns the ports of an allocation's pod.
func (a *Agent) portsOf(allocation string) podPorts {
	if m := a.vmIn(allocation); m != nil {
		return vmWorkload{a, m}
	}
	return a.inDocker(allocation, "")
}

// writerOf returns the workload that writes a log, or nil if the log has ended. id is the log's Docker ID, if any.
func (a *Agent) writerOf(log agentapi.LogRequest, id string) workload {
	switch m := a.vmByLog(log.Name); {
	case m != nil && !log.Previous:
		return vmWorkload{a, m}
	case id != "":
		return containerWorkload{a, id} // Docker writes the log, whatever the runtime
	}
	return nil
}
