package nomadclients

import (
	"testing"

	"github.com/hashicorp/nomad/api"
)

func TestLacksRuntime(t *testing.T) {
	for runtimes, want := range map[string]bool{
		"": true, "runc,nomad-kubelet-old": true, "nomad-kubelet": false, "io.containerd.runc.v2,nomad-kubelet,runc": false,
	} {
		node := &api.Node{Attributes: map[string]string{"driver.docker.runtimes": runtimes}}
		if got := clientInfo(node).LacksRuntime; got != want {
			t.Errorf("the runtimes %q give %t, want %t", runtimes, got, want)
		}
	}
}
