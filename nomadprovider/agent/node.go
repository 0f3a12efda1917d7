package agent

import (
	"context"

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
	code, err = a.workloadOf(container).Probe(ctx, argv, out)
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
	return a.workloadOf(container).Signal(ctx, signal)
}
