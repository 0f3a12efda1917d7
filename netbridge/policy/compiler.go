package policy

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policycompile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policytable"
)

// compiler has what one compilation must know of the one before.
type compiler struct {
	// inForce has the policies of the namespaces with local pods.
	inForce map[string][]*policycompile.Policy
	// refused has the namespaces that get no new attempt before retryAt, because that would delay the others.
	refused map[string]error
	retryAt time.Time
}

// compile adds the policies to the input. Its output has all refused namespaces. had is the gate in the kernel.
func (c *compiler) compile(in policycompile.Input, s *snapshot, had policytable.Gate) policycompile.Output {
	began, inForce := time.Now(), map[string][]*policycompile.Policy{}
	if began.After(c.retryAt) {
		c.refused = map[string]error{}
	}
	in.Policies = map[string][]*policycompile.Policy{}
	in.Local = slices.DeleteFunc(slices.Clone(in.Local), func(address netip.Addr) bool {
		name := in.Owners[address].Namespace
		if s.refused[name] != nil || c.refused[name] != nil {
			return true
		}
		// A namespace that is being deleted keeps its policies: before 1.33, Kubernetes deletes them while the pods run.
		policies, known := c.inForce[name]
		if namespace := s.namespaces[name]; namespace == nil || !namespace.Terminating {
			policies = s.policies[name]
		} else if !known {
			in.Policies[name] = s.policies[name]
			return had[address]&policytable.Open == 0
		}
		in.Policies[name], inForce[name] = policies, policies
		return false
	})
	out := policycompile.Compile(in)
	if c.inForce = inForce; len(out.Refused) > 0 {
		c.retryAt = began.Add(min(100*time.Since(began), time.Minute))
	}
	maps.Copy(c.refused, out.Refused)
	maps.Copy(out.Refused, c.refused)
	maps.Copy(out.Refused, s.refused)
	return out
}
