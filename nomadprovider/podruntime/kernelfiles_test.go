package podruntime

import (
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
)

// A job cannot make a mount writable that Nomad or the agent has given it read-only.
func TestShareKeepsReadOnly(t *testing.T) {
	c := &inKernel{inRunc: inRunc{&call{}}}
	want := &podkernel.Spec{Shares: map[string]podkernel.Share{"/x": {Name: "x", Writable: true}}}
	m := bind("/source", "/x", true)
	for _, m.mayWrite = range []bool{false, true} {
		if _, shared := c.shareOf(m, want); shared != m.mayWrite {
			t.Errorf("%+v is shared: %t", m, shared)
		}
	}
}
