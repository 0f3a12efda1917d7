package install

import (
	"cmp"
	"fmt"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod/vmparts"
)

// vmKernel returns the kernel that the user has named now or earlier, or else the client's own.
func (c Client) vmKernel() string {
	var docker struct {
		Runtimes map[string]struct{ RuntimeArgs []string }
	}
	c.peekAtDocker(&docker)
	used, _ := vmpod.CutFlag(docker.Runtimes[vmpod.Runtime].RuntimeArgs)
	return cmp.Or(c.VMKernel, used, vmpod.OwnKernel)
}

// vmPodRuntime returns Docker's entry for VM pods, or nil if the client lacks a part. That is an error only if the user
// has asked for a kernel. Otherwise it is among the warnings.
func (c Client) vmPodRuntime(program string) (any, error) {
	switch _, err := vmparts.Find(c.vmKernel(), c.Source); {
	case err == nil:
		return vmpod.DockerRuntime(program, c.vmKernel()), nil
	case c.VMKernel != "":
		return nil, fmt.Errorf("--vm-kernel: %w", err)
	}
	return nil, nil
}
