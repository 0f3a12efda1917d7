package pass

import (
	"fmt"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// ReasonEarlierAgent is the cause of a withdrawal; see [Pass.NeedsEarlierLogDriver].
const ReasonEarlierAgent = "EarlierAgent"

// NeedsEarlierLogDriver reports whether an unplaced job has a log driver that a ready client's agent cannot read. A pod
// gets such a job while no agent is known, as at the leader's start or in an empty pool.
//
// It is false for the job after that withdrawal, which can need the newer agent for something else.
func (p *Pass) NeedsEarlierLogDriver() bool {
	constraint := fmt.Sprintf("${meta.%s} version >= %d", translate.AgentMeta, agentversion.LocalLogs)
	return p.Driver == translate.DriverDocker && agentversion.Version(p.Profile.Agent).Lacks(agentversion.LocalLogs) &&
		p.Entry.Failure != nil && p.Entry.Failure.ConstraintFiltered[constraint] > 0 &&
		p.Marks.Withdrawal.Why.Reason != ReasonEarlierAgent
}
