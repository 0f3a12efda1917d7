package doctor

import (
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// A large pool always has clients on which our jobs cannot run. Each gets one warning with the cause, in place of the
// failures that follow from it.

const (
	checkSkipped   = "gets no pods"
	installPackage = "install the package nomad-kubelet-client there, or run client-setup (docs/install/clients.md); then:\n" +
		"systemctl reload docker && systemctl restart nomad"
)

// skip reports whether the client needs no further checks. If no client of the pool is set up, those must fail.
func skip(r *report.Report, c poolClient) bool {
	var found, remedy string
	switch n := c.node; {
	case n.Status == api.NodeStatusDown && c.vn.Autoscale != nil:
		return true // the autoscaler has removed it
	case n.Status == api.NodeStatusDown || n.Status == api.NodeStatusDisconnected:
		found, remedy = "it is "+n.Status, "start it, or see docs/operate/lost-clients.md"
	case n.SchedulingEligibility == api.NodeSchedulingIneligible && n.Meta[translate.AgentMeta] == "":
		found, remedy = "it is ineligible, so our jobs do not start there", "nomad node eligibility -enable "+n.ID
	case c.poolIsSetUp:
		found, remedy = missingSetup(c)
	}
	if found != "" {
		r.Add(report.Check{Where: "client " + c.node.Name, What: checkSkipped, Result: report.Warn, Found: found,
			Remedy: remedy, SkippedClient: c.node.ID})
	}
	return found != ""
}

// isSetUp reports whether Nomad would start the agent on the client.
func (c poolClient) isSetUp() bool {
	found, _ := missingSetup(c)
	return found == "" && c.node.Status == api.NodeStatusReady && c.node.SchedulingEligibility == api.NodeSchedulingEligible
}

// missingSetup returns the first step of a client's setup that is missing, if any.
func missingSetup(c poolClient) (found, remedy string) {
	healthy := func(driver string) bool { return c.node.Drivers[driver] != nil && c.node.Drivers[driver].Healthy }
	switch {
	case !slices.Contains(drivers(c), translate.DriverDocker):
	case !healthy(translate.DriverDocker):
		return "Docker does not run", "install and start Docker; on a new client, also\n" + installPackage
	case !slices.Contains(strings.Split(c.node.Attributes[translate.RuntimesAttribute], ","), runtimespec.Runtime):
		return "it lacks the package nomad-kubelet-client, or Docker was not reloaded", installPackage
	case !healthy("raw_exec") && c.node.Meta[translate.AgentMeta] == "":
		return "it has the package, but the driver raw_exec is off",
			`restart Nomad there, and remove a block plugin "raw_exec" that turns it off`
	}
	return "", ""
}
