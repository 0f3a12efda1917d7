package doctor

import (
	"fmt"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
)

// coreSpeed returns the MHz of each core of a client, or 0 if it reports none.
func coreSpeed(n *api.Node) int64 {
	if n.NodeResources == nil || n.NodeResources.Cpu.TotalCpuCores == 0 {
		return 0
	}
	return n.NodeResources.Cpu.CpuShares / int64(n.NodeResources.Cpu.TotalCpuCores)
}

// cpuScale warns of a client that is much slower than another one of its Node. A Node converts millicores to MHz with
// the speed of its fastest client.
func cpuScale(r *report.Report, where string, c poolClient) {
	const what, toleratedPercent = "CPU scale", 10
	speed := coreSpeed(c.node)
	if speed == 0 {
		r.Add(report.Check{Where: where, What: what, Result: report.Unknown,
			Found: "the client reports no cores", Remedy: "nomad node status -verbose " + c.node.ID})
		return
	}
	cores := int64(c.node.NodeResources.Cpu.TotalCpuCores)
	found, excess := fmt.Sprintf("%d cores of %d MHz", cores, speed), 100*c.fastestCore/speed-100
	if excess <= toleratedPercent {
		r.OK(where, what, found)
		return
	}
	r.Add(report.Check{Where: where, What: what, Result: report.Warn,
		Found:      fmt.Sprintf("%s, and another client of its Node has %d MHz", found, c.fastestCore),
		Breaks:     fmt.Sprintf("pods reserve %d%% too much CPU on this client", excess),
		Remedy:     fmt.Sprintf("use nodePerClient, or set client { cpu_total_compute = %d }", c.fastestCore*cores),
		SideEffect: "with that setting, Nomad also places more of your other jobs on the client"})
}
