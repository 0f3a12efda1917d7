// Package clientegress marks the pods whose egress rules also hold for connections to their own Nomad client.
//
// The mark is a constraint of the pod's job. So the pod runs only where netbridge can enforce it, cannot remove it, and
// keeps the rule that it has started with.
package clientegress

import (
	"slices"

	"github.com/hashicorp/nomad/api"
)

// Meta is a key of a client's metadata. Its value is "ready" while netbridge can enforce the rule.
const Meta = "netbridge_client_egress"

// Constraint returns the mark.
func Constraint() api.Constraint {
	return api.Constraint{LTarget: "${meta." + Meta + "}", Operand: "=", RTarget: "ready"}
}

// Applies reports whether a job has the mark.
func Applies(job *api.Job) bool {
	return slices.ContainsFunc(job.Constraints, func(k *api.Constraint) bool { return *k == Constraint() })
}
