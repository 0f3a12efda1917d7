package doctor

import (
	"encoding/json"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func TestSandboxRuntime(t *testing.T) {
	const both = "nomad-kubelet,nomad-kubelet-sandbox"
	for _, tc := range []struct {
		runtimes, allowed string
		result            report.Result
		in                string
	}{
		{"nomad-kubelet", "nomad-kubelet-sandbox", report.Warn, "client-setup"},
		{both, "nomad-kubelet", report.Fail, "allow_runtimes"},
		{both, "nomad-kubelet-sandbox", report.OK, "installed"},
	} {
		agent, r := &agentSelf{}, &report.Report{}
		text := `{"config": {"Plugins": [{"Name": "docker", "Config": {"allow_runtimes": ["` + tc.allowed + `"]}}]}}`
		if err := json.Unmarshal([]byte(text), agent); err != nil {
			t.Fatal(err)
		}
		node := &api.Node{Attributes: map[string]string{translate.RuntimesAttribute: tc.runtimes}}
		sandboxRuntime(r, "client", poolClient{node: node, vn: testConfig(nil).VirtualNodes[0]}, agent)
		expect(t, r, "gVisor", tc.result, tc.in)
	}
}

func TestReplacedSandbox(t *testing.T) {
	r := &report.Report{}
	if replacedSandbox(r, testConfig(nil).VirtualNodes); len(r.Checks) > 0 {
		t.Errorf("got %v for the built-in runtime", r.Checks)
	}
	replacedSandbox(r, testConfig(func(n *config.VirtualNode) {
		n.Runtimes[translate.SandboxClass] = translate.Runtime{Driver: translate.DriverDocker}
	}).VirtualNodes)
	expect(t, r, "runtime nomad-sandbox of nomad", report.Warn, "sandbox: true")
}
