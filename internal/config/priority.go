package config

import "k8s.io/apimachinery/pkg/util/intstr"

// SafePriority is the value of nomadPriority with which no pod evicts a Nomad job.
const SafePriority = "safe"

// Nomad's priorities begin at 1, and a job preempts only those that are at least PreemptionGap below it
// (scheduler/preemption.go). So a job with this priority preempts none.
const PreemptionGap = 10

const (
	nomadDefaultPriority = 50
	// highestPriority cannot preempt our system jobs.
	highestPriority = 99
)

// HasSafePriority reports whether the priority of the node's jobs depends on Nomad's preemption.
func (n *VirtualNode) HasSafePriority() bool {
	return n.NomadPriority != nil && n.NomadPriority.StrVal == SafePriority
}

// JobPriority returns [translate.NodeProfile.Priority]. preempts is true if Nomad may preempt for service or batch
// jobs. If it does not, a low priority would protect nobody, and only let each system job evict the pods.
func (n *VirtualNode) JobPriority(preempts bool) int {
	switch {
	case n.NomadPriority == nil:
		return 0
	case !n.HasSafePriority():
		return int(n.NomadPriority.IntVal)
	case preempts:
		return PreemptionGap
	}
	return nomadDefaultPriority
}

func (c *Config) validatePriorities(bad func(string, ...any)) {
	invalid := func(p *intstr.IntOrString) bool {
		return p != nil && p.StrVal != SafePriority && (p.IntVal < 1 || p.IntVal > highestPriority)
	}
	const message = "nomadPriority: %q must be %s, or a number from 1 to %d without quotes"
	if invalid(c.NomadPriority) {
		bad(message, c.NomadPriority, SafePriority, highestPriority)
	}
	for i, n := range c.VirtualNodes {
		if n.NomadPriority != c.NomadPriority && invalid(n.NomadPriority) {
			bad("virtualNodes[%d]."+message, i, n.NomadPriority, SafePriority, highestPriority)
		}
	}
}
