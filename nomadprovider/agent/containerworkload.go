package agent

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"syscall"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"
	crirc "k8s.io/cri-streaming/pkg/streaming/remotecommand"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/netdial"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podstdin"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/probes"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/vmnet"
)

// containerWorkload is a container that Docker runs with runc.
type containerWorkload struct {
	agent *Agent
	name  string // or Docker's ID
}

// Probe implements [workload].
func (w containerWorkload) Probe(ctx context.Context, argv []string, out io.Writer) (int, error) {
	return w.Exec(ctx, argv, streams{out: out, errOut: out}, syscall.SIGKILL)
}

// Attach implements [workload].
func (w containerWorkload) Attach(ctx context.Context, o *crirc.Options) (attachment, error) {
	c, err := w.agent.Docker.ContainerInspect(ctx, w.name, client.ContainerInspectOptions{})
	if err != nil {
		return nil, err
	}
	// The container's configuration decides whether there is a terminal; the request does not
	// (pkg/kubelet/kubelet_pods.go, GetAttach). With a terminal, there is no separate stderr.
	if config := c.Container.Config; config != nil {
		o.TTY, o.Stderr = config.Tty, o.Stderr && !config.Tty
	}
	return containerWorkload{w.agent, c.Container.ID}.join, nil
}

// join is an [attachment]. It needs Docker's ID.
func (w containerWorkload) join(ctx context.Context, s streams) error {
	var stdinOnce net.Conn // the input of a container with stdinOnce
	if s.in != nil {
		stdinOnce, _ = podstdin.Dial(w.name) // fails for a container without stdinOnce
	}
	if stdinOnce != nil {
		defer stdinOnce.Close()
	}
	engine, err := w.agent.Docker.ContainerAttach(ctx, w.name, client.ContainerAttachOptions{
		Stream: true, Stdin: s.in != nil && stdinOnce == nil, Stdout: true, Stderr: true, DetachKeys: detachKeys,
	})
	if err != nil {
		return err
	}
	if stdinOnce != nil { // send input only after attaching, because the container may exit as soon as it has input
		go func(in io.Reader) {
			_, _ = io.Copy(stdinOnce, in) // ends when the client or the container closes its side
			stdinOnce.Close()
		}(s.in)
		s.in = nil
	}
	go s.resize(ctx, func(size client.ContainerResizeOptions) error {
		_, err := w.agent.Docker.ContainerResize(ctx, w.name, size)
		return err
	})
	// Do not forward the end of the input (EOF), because Docker would then close the output, too.
	return s.copy(ctx, engine.HijackedResponse, false)
}

// Signal implements [workload].
func (w containerWorkload) Signal(ctx context.Context, signal string) error {
	_, err := w.agent.Docker.ContainerKill(ctx, w.name, client.ContainerKillOptions{Signal: signal})
	if err != nil && (errdefs.IsNotFound(err) || assume.NotRunning.In(err.Error())) {
		return nil
	}
	return err
}

// Usage implements [workload].
func (w containerWorkload) Usage(ctx context.Context, network bool) (u agentapi.Usage, err error) {
	c, err := w.agent.Docker.ContainerInspect(ctx, w.name, client.ContainerInspectOptions{})
	if err != nil {
		return u, err
	}
	if c.Container.State == nil || c.Container.State.Pid == 0 {
		return u, errors.New("the container is not running")
	}
	answer, err := w.agent.Docker.ContainerStats(ctx, c.Container.ID, client.ContainerStatsOptions{})
	if err != nil {
		return u, err
	}
	defer answer.Body.Close()
	var stats engineStats
	if err := json.NewDecoder(answer.Body).Decode(&stats); err != nil {
		return u, err
	}
	u = stats.usage()
	u.ID, u.Cgroup = c.Container.ID, stats.cgroupUsage(c.Container.State.Pid)
	if network {
		u.Interfaces, err = interfacesOf(c.Container.State.Pid)
	}
	return u, err
}

// SlowUsage implements [workload].
func (containerWorkload) SlowUsage() bool { return false }

// Logging implements [workload].
func (w containerWorkload) Logging(ctx context.Context) bool {
	// Docker reports an exit only after it has written the complete log. Containers can run while it is down.
	found, err := w.agent.Docker.ContainerInspect(ctx, w.name, client.ContainerInspectOptions{})
	if err != nil {
		return !errdefs.IsNotFound(err)
	}
	return found.Container.State != nil && found.Container.State.Running
}

// Dial implements [workload].
func (containerWorkload) Dial(ctx context.Context, in *netdial.Namespace, port int) (halfCloser, error) {
	return dialLocal(ctx, in, port)
}

// Dialer implements [workload].
func (containerWorkload) Dialer(in *netdial.Namespace) probes.Dial { return dialIn(in) }

// dialLocal connects to a port on the localhost of a network namespace, or of the guest behind it.
func dialLocal(ctx context.Context, in *netdial.Namespace, port int) (halfCloser, error) {
	conn, err := in.Dial(func() (net.Conn, error) { return vmnet.DialLocal(ctx, port) })
	if err != nil {
		return nil, err
	}
	return conn.(halfCloser), nil
}
