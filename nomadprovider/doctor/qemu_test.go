package doctor

import (
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func TestQemuArguments(t *testing.T) {
	released := []any{"-m", "-smp", "-device", "-action", "-chardev", "-serial", "-mon", "-drive", "-netdev",
		"-kernel", "-initrd", "-append"}
	const optional = "-S, -machine, -vnc, -tpmdev, -mem-path, -mem-prealloc, -cpu, -uuid, -global, -nodefaults"
	for _, tc := range []struct {
		qemu    string
		allowed []any
		result  report.Result
		found   string
	}{
		{"7.2.22", nil, "", ""},
		{"7.2.22", released, report.Fail, "missing: -sandbox, -chroot, -runas, " + optional},
		{"9.0.2", released, report.Fail, "missing: -sandbox, -run-with, -runas, " + optional},
		{"10.0.2", released, report.Fail, "missing: -sandbox, -run-with, " + optional},
		{"10.0.2", append([]any{"-sandbox", "-run-with"}, released...), report.Warn, "missing: " + optional},
		{"11.2.0", released, report.Fail, "missing: -sandbox, -run-with, " + optional},
		{"12.0.0", released, report.Fail, "missing: -sandbox, -monitor, -qmp, -run-with, " + optional},
	} {
		c := poolClient{node: &api.Node{Attributes: map[string]string{"driver.qemu.version": tc.qemu}}}
		c.vn.Runtimes = map[string]translate.Runtime{"nomad-vm": {Driver: translate.DriverQemu}}
		plugin := map[string]any{"Name": "qemu", "Config": map[string]any{"args_allowlist": tc.allowed}}
		var r report.Report
		qemuArguments(&r, "client", c, &agentSelf{Config: values{"Plugins": []any{plugin}}})
		var got report.Check
		if len(r.Checks) > 0 {
			got = r.Checks[0]
		}
		if got.Result != tc.result || got.Found != tc.found {
			t.Errorf("qemu %s: got %s %q, want %s %q", tc.qemu, got.Result, got.Found, tc.result, tc.found)
		}
		if tc.result != report.Warn {
			continue
		}
		for i, meta := range []map[string]string{{"qemu_cpu": "max"}, {"qemu_firmware_options": "true"}, {"qemu_machine": "3"}} {
			c.node.Meta = meta
			qemuArguments(&r, "client", c, &agentSelf{Config: values{"Plugins": []any{plugin}}})
			if got := r.Checks[1+i]; got.Result != report.Fail {
				t.Errorf("with %v: got %+v, want a failure", meta, got)
			}
		}
	}
}
