package devcluster

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/gvisor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// dockerRuntimes returns Docker's setting "runtimes". program is the path of nomad-kubelet's runtime.
func (c *Cluster) dockerRuntimes(program string) (map[string]any, error) {
	runtimes := map[string]any{runtimespec.Runtime: map[string]any{"path": program}}
	if c.opts.VMPods {
		kernel, err := c.vmPodKernel(context.Background(), filepath.Dir(program))
		if err != nil {
			return nil, fmt.Errorf("prepare VM pods: %w", err)
		}
		runtimes[vmpod.Runtime] = vmpod.DockerRuntime(program, kernel)
	}
	if !c.opts.Sandbox {
		return runtimes, nil
	}
	runsc, err := c.find("runsc")
	if err == nil {
		err = gvisor.Check(context.Background(), runsc)
	}
	if err != nil {
		return nil, fmt.Errorf("%w; install gVisor's latest release, or run make bin/runsc", err)
	}
	runtimes[runtimespec.SandboxRuntime] = gvisor.DockerRuntime(program, runsc)
	return runtimes, nil
}

// showSandbox runs examples/sandbox.
func (c *Cluster) showSandbox(ctx context.Context, examples string) error {
	for _, args := range [][]string{
		{"kubectl", "apply", "-f", filepath.Join(examples, "sandbox")},
		{"kubectl", "wait", "--for=condition=complete", "job/untrusted", "--timeout=120s"},
		{"kubectl", "logs", "job/untrusted"},
		{"kubectl", "wait", "--for=condition=ready", "pod/hello-sandbox", "--timeout=120s"},
		{"kubectl", "get", "pods", "-o",
			"custom-columns=NAME:.metadata.name,CLASS:.spec.runtimeClassName,PHASE:.status.phase"},
	} {
		if err := c.show(ctx, args...); err != nil {
			_ = c.show(context.WithoutCancel(ctx), "kubectl", "describe", "pods")
			return err
		}
	}
	return nil
}
