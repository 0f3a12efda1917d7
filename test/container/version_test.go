package container

import (
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/devimage"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/guide"
)

// TestDemoWithChosenKubernetes runs the examples with the file of docs/dev/cluster.md, on an older Kubernetes than bin.
func TestDemoWithChosenKubernetes(t *testing.T) {
	const version = " --kubernetes-version 1.33"
	u := newUser(t, version)
	guide.Read(t, "docs/dev/cluster.md").Save(t, u.home)
	u.use(u.prints("nomad-kubelet dev demo --container --config values.yaml"+version+devimage.Flags,
		"(?s)Using values.yaml.*demo-vm is up.*Everything is running"))
	u.prints("kubectl version", `Server Version: v1\.33\.`)
	u.prints("kubectl get pods -o jsonpath={..nodeName}", `^(nomad-vnode-1 ?)+$`)
	u.prints("nomad-kubelet dev down", "Removed the container")
}
