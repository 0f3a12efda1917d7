package doctor

import (
	"net/url"
	"slices"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func TestHostNamespaces(t *testing.T) {
	pid, both := translate.HostAccess{HostPID: true}, translate.HostAccess{HostPID: true, HostIPC: true}
	modes := func(m object) object { return object{"allowed_modes": []any{m}} }
	for name, tc := range map[string]struct {
		nomad  string
		access translate.HostAccess
		docker object // nil if the client does not answer
		result report.Result
		in     string
	}{
		"not wanted": {"2.0.4", translate.HostAccess{}, object{}, "", ""},
		"1.6.3":      {"1.6.3", both, object{}, "", ""},
		"1.10.13":    {"1.10.13+ent", both, object{}, "", ""},
		"1.11.7":     {"1.11.7+ent", both, object{}, "", ""},
		"2.0.3":      {"2.0.3", both, object{}, "", ""},
		"1.10.14":    {"1.10.14+ent", pid, object{}, report.Warn, `{ pid = ["host"] }`},
		"1.11.8":     {"1.11.8+ent", pid, object{}, report.Warn, "refuses hostPID"},
		"2.0.4":      {"2.0.4", both, object{}, report.Warn, `{ pid = ["host"], ipc = ["host"] }`},
		"privileged": {"2.1.1", both, object{"allow_privileged": true}, report.OK, ""},
		"modes":      {"2.1.1", both, modes(object{"pid": []any{"host"}, "ipc": []any{"*"}}), report.OK, ""},
		"one mode": {"2.1.1", both, modes(object{"pid": []any{"host"}, "ipc": []any{"container*"}}),
			report.Warn, `{ ipc = ["host"] }`},
		"no answer": {"2.1.1", pid, nil, report.Unknown, `pid = ["host"]`},
	} {
		t.Run(name, func(t *testing.T) {
			responses, client := healthyNomad(), testClient()
			client["Attributes"].(object)["nomad.version"] = tc.nomad
			if tc.docker != nil {
				plugins := []any{object{"Name": "docker", "Config": tc.docker}}
				agent := fakeNomad(t, object{"/v1/agent/self": object{"config": object{"Plugins": plugins}}})
				address, _ := url.Parse(agent.Address())
				client["HTTPAddr"] = address.Host
			}
			responses["/v1/node/1"] = client
			// Only the second virtual node of the client has the access.
			cfg := testConfig(nil)
			second := cfg.VirtualNodes[0]
			second.Name, second.HostAccess = "second", tc.access
			cfg.VirtualNodes = append(cfg.VirtualNodes, second)
			r := run(t, responses, cfg)
			const what = "docker allowed_modes"
			if tc.result != "" {
				expect(t, r, what, tc.result, tc.in)
			} else if slices.ContainsFunc(r.Checks, func(c report.Check) bool { return c.What == what }) {
				t.Errorf("got %+v, want no check", find(t, r, what))
			}
		})
	}
}

// doctor reads both notations of allowed_modes from a real agent. The plugins are not docker, because that driver knows
// the setting only in later versions of Nomad.
func TestLiveAllowedModes(t *testing.T) {
	nomad := nomadtest.Start(t, `
plugin "attribute" {
  config { allowed_modes = { pid = ["host"], ipc = ["private"] } }
}
plugin "block" {
  config {
    allowed_modes {
      pid = ["host"]
    }
  }
}`)
	agent, err := readAgent(nomad.Client, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"attribute", "block"} {
		if p := agent.plugin(name); !allowsHost(p, "pid") || allowsHost(p, "ipc") {
			t.Errorf("%s: want only pid to be allowed in %v", name, p)
		}
	}
}
