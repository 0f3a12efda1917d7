package agent

import (
	"context"
	"syscall"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/tenant"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/lifecycle"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/probes"
)

var _ lifecycle.Node = (*Agent)(nil)

// Exec implements [lifecycle.Node].
func (a *Agent) Exec(
	ctx context.Context, container string, argv []string, limit int,
) (code int, output []byte, err error) {
	out := &limitedBuffer{left: limit}
	if m := a.vmOf(container); m != nil {
		code, err = m.Probe(tenant.With(ctx, tenant.OfLog(m.log)), argv, out)
	} else {
		code, err = a.exec(ctx, container, argv, streams{out: out, errOut: out}, syscall.SIGKILL)
	}
	return code, out.data, err
}

// Network implements [lifecycle.Node].
func (a *Agent) Network(ctx context.Context, container string, host bool) (probes.Dial, error) {
	in, err := a.network(ctx, pod{podruns.Allocation(container), host})
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = in.Close() })
	return dialIn(in), nil
}

// Signal implements [lifecycle.Node]. For a VM, SIGKILL kills it, and any other signal stops it.
func (a *Agent) Signal(ctx context.Context, container, signal string) error {
	if m := a.vmOf(container); m != nil {
		if signal == "SIGKILL" {
			return m.Kill(ctx)
		}
		return m.Stop(ctx, a.runs.Dir.StartsBlocked(container))
	}
	_, err := a.Docker.ContainerKill(ctx, container, client.ContainerKillOptions{Signal: signal})
	if err != nil && (errdefs.IsNotFound(err) || assume.NotRunning.In(err.Error())) {
		return nil
	}
	return err
}
