package doctor

import (
	"slices"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// besideGoodClient returns the checks of a second client, which has no agent.
func besideGoodClient(t *testing.T, cfg *config.Config, change object) *report.Report {
	responses, good, other := healthyNomad(), testClient(), testClient()
	good["Meta"], other["ID"], other["Name"] = object{translate.AgentMeta: "2"}, "2", "c2"
	other["Drivers"].(object)["raw_exec"] = object{"Healthy": true}
	for key, value := range change {
		other[key] = value
	}
	responses["/v1/nodes"] = append(responses["/v1/nodes"].([]any), object{"ID": "2", "NodePool": "default", "Datacenter": "dc1"})
	responses["/v1/node/1"], responses["/v1/node/2"] = good, other
	r := run(t, responses, cfg)
	r.Checks = slices.DeleteFunc(r.Checks, func(c report.Check) bool { return c.Where != "client c2" })
	return r
}

func TestSkippedClientHasOneWarning(t *testing.T) {
	for want, change := range map[string]object{
		"lacks the package":   {"Attributes": object{}},
		"Docker does not run": {"Drivers": object{}},
		"restart Nomad":       {"Drivers": testClient()["Drivers"]},
		"is down":             {"Status": "down"},
		"is disconnected":     {"Status": "disconnected"},
		"is ineligible":       {"SchedulingEligibility": "ineligible"},
	} {
		r := besideGoodClient(t, testConfig(nil), change)
		if expect(t, r, checkSkipped, report.Warn, want); len(r.Checks) != 1 || r.Checks[0].SkippedClient != "2" {
			t.Errorf("%s: got %+v", want, r.Checks)
		}
	}
	expect(t, besideGoodClient(t, testConfig(nil), nil), checkAgent, report.Fail, "not connected")
}

func TestCPUScaleOfUnequalClients(t *testing.T) {
	with := func(mhz int) object {
		return object{"NodeResources": object{"Cpu": object{"CpuShares": mhz, "TotalCpuCores": 2}}}
	}
	perClient := testConfig(func(n *config.VirtualNode) { n.NodePerClient = true })
	expect(t, besideGoodClient(t, testConfig(nil), with(1000)), "CPU scale", report.Warn, "cpu_total_compute = 2000")
	expect(t, besideGoodClient(t, testConfig(nil), with(1990)), "CPU scale", report.OK, "995 MHz")
	expect(t, besideGoodClient(t, perClient, with(1000)), "CPU scale", report.OK, "500 MHz")
}
