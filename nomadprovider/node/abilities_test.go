package node

import (
	"testing"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

func TestLabelsChangeOnlyWithTheClients(t *testing.T) {
	var c config.Config
	c.Complete()
	n := New(Options{Config: c.VirtualNodes[0]})
	plain, arm := client("a", 1, 1), client("b", 1, 1)
	plain.DockerRuntimes, arm.DockerRuntimes, arm.Arch = []string{"runc"}, []string{runtimespec.SandboxRuntime}, "arm64"
	booting, drained, down := arm, arm, arm
	booting.DockerRuntimes, drained.Eligible, down.Status = nil, false, api.NodeStatusDown
	type clients = []nomadclients.ClientInfo
	for i, step := range []struct {
		clients clients
		want    string
	}{
		{clients{booting}, "arm64 false"},
		{clients{plain, arm}, "arm64 true"},
		{nil, "arm64 true"},
		{clients{plain, booting}, "arm64 true"},
		{clients{plain, drained}, "arm64 true"},
		{clients{plain, plain, arm, down}, "arm64 true"},
		{clients{plain, down, down}, "amd64 true"},
		{clients{plain}, "amd64 false"},
	} {
		sum, _ := features(step.clients, "default", nil)
		l := n.labelsLocked(sum)
		if got := l[corev1.LabelArchStable] + " " + l[nodelabels.RuntimePrefix+"gvisor"]; got != step.want {
			t.Errorf("step %d: got %s, want %s", i, got, step.want)
		}
	}
}
