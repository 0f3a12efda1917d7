package e2e

import (
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/guide"
)

func TestFirstPod(t *testing.T) {
	t.Parallel()
	guide.Read(t, "docs/start/first-pod.md").Follow(t, cluster)
}

//test:lane e2e-heavy
func TestFirstVM(t *testing.T) {
	must(t, devcluster.Require(t.Context(), []devcluster.Prerequisite{devcluster.Program("ssh", "openssh-client")}, true, t.Output()))
	t.Parallel()
	guide.Read(t, "docs/start/first-vm.md").Follow(t, cluster)
}
