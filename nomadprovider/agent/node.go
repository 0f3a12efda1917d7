package agent

import (
	"context"
	"path/filepath"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/lifecycle"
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
	allocation, task := assume.SplitContainerName(container)
	if a.vmOf(container) == nil && isVMTask(filepath.Join(a.Allocations, allocation, task)) {
		return nil, errNoVM // a restarted agent has yet to find it, and qemu would answer in the guest's place
	}
	in, err := a.network(ctx, pod{allocation, host})
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = in.Close() })
	return a.workloadOf(container).Dialer(in), nil
}

// Signal implements [lifecycle.Node]. For a VM, SIGKILL kills it, and any other signal stops it.
func (a *Agent) Signal(ctx context.Context, container, signal string) error {
	return a.workloadOf(container).Signal(ctx, signal)
}
