package doctor

import (
	"encoding/json"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func TestVMPodRuntime(t *testing.T) {
	for _, tc := range []struct {
		accelerator, runtimes, allowed string
		result                         report.Result
		in                             string
	}{
		{"tcg", "nomad-kubelet", "", report.OK, ""},
		{"kvm", "nomad-kubelet", vmpod.Runtime, report.Warn, "client-setup"},
		{"tcg", vmpod.Runtime, vmpod.Runtime, report.Warn, "allowEmulation"},
		{"kvm", vmpod.Runtime, "runc", report.Fail, "allow_runtimes"},
		{"kvm", vmpod.Runtime, vmpod.Runtime, report.OK, "installed"},
	} {
		agent, r := &agentSelf{}, &report.Report{}
		text := `{"config": {"Plugins": [{"Name": "docker", "Config": {"allow_runtimes": ["` + tc.allowed + `"]}}]}}`
		if err := json.Unmarshal([]byte(text), agent); err != nil {
			t.Fatal(err)
		}
		node := &api.Node{Attributes: map[string]string{translate.RuntimesAttribute: tc.runtimes},
			Meta: map[string]string{translate.AcceleratorMeta: tc.accelerator}}
		vmPodRuntime(r, "client", poolClient{node: node, vn: testConfig(nil).VirtualNodes[0]}, agent)
		if tc.in != "" {
			expect(t, r, "VM pods", tc.result, tc.in)
		} else if len(r.Checks) > 0 {
			t.Errorf("got %v for a client that is not meant for VMs", r.Checks)
		}
	}
}

// A client with qemu gets the runtime even if nobody uses it. Its old virtiofsd must not fail an upgrade.
func TestOldVirtiofsdIsAWarning(t *testing.T) {
	r, node := &report.Report{}, &api.Node{
		Attributes: map[string]string{translate.RuntimesAttribute: vmpod.Runtime},
		Meta:       map[string]string{translate.AcceleratorMeta: "kvm", string(readiness.VMPod): "/bin/virtiofsd is too old"},
	}
	vmPodRuntime(r, "client", poolClient{node: node, vn: testConfig(nil).VirtualNodes[0]}, nil)
	expect(t, r, "VM pods", report.Warn, "too old")
}
