package translate

import (
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/gpu"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podns"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmboot"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// UnplacedReason returns why Nomad could not place an allocation, like the output of "nomad job status". [UnplacedKind]
// parses the result.
func UnplacedReason(m *api.AllocationMetric) string {
	if m == nil {
		return ""
	}
	var parts []string
	add := func(n int, what string) {
		if n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", n, what))
		}
	}
	if m.NodesEvaluated == 0 {
		parts = append(parts,
			fmt.Sprintf("no client of node pool %q is ready and eligible in the job's datacenters", m.NodePool))
	}
	for _, k := range relevantConstraints(m) {
		what := fmt.Sprintf("clients filtered by constraint %q", k)
		if strings.Contains(k, runtimespec.SandboxRuntime) {
			what += " (they lack gVisor: install runsc there, and run nomad-kubelet client-setup)"
		}
		if strings.Contains(k, vmpod.Runtime) {
			what += " (they cannot run VM pods: nomad-kubelet client-setup there names what is missing)"
		}
		if strings.HasSuffix(k, AcceleratorMeta+"} = "+AcceleratorKVM) {
			what += " (they lack KVM)"
		} else if strings.Contains(k, AcceleratorMeta+"} regexp") {
			what += " (their test of KVM has no result yet: kubectl nomad status has the cause)"
		}
		if strings.Contains(k, podmount.Attribute) && strings.HasSuffix(k, " "+podmount.NFSDriver) {
			what += " (they lack mount.nfs: install nfs-common or nfs-utils there)"
		} else if strings.Contains(k, podmount.Attribute) {
			what += " (they have no healthy node plugin of that driver: see docs/storage/csi-drivers.md)"
		}
		if strings.Contains(k, vmdefinition.MachineMeta) {
			what += " (they lack the settings for this version of the machine: run nomad-kubelet client-setup there)"
		}
		if strings.Contains(k, vmdefinition.UEFI.Meta()) {
			what += " (" + vmboot.LacksUEFI + ")"
		}
		if strings.Contains(k, podns.UsersMeta) {
			what += " (hostUsers: false needs runc 1.2 and Linux 6.3: kubectl nomad status --all has the cause)"
		}
		if strings.Contains(k, gpu.OffersMeta) {
			what += " (they have no such GPU for pods: if they should, kubectl nomad status has the cause)"
		}
		if strings.Contains(k, readiness.ProblemPrefix) {
			what += " (they are not ready for new pods: kubectl nomad status has the cause)"
		}
		if isPin(k) {
			what += " (that client is not ready, not eligible, or in another pool or Node)"
		}
		add(m.ConstraintFiltered[k], what)
	}
	for _, k := range sortedKeys(m.DimensionExhausted) {
		add(m.DimensionExhausted[k], fmt.Sprintf("clients without enough %s", k))
	}
	for _, q := range m.QuotaExhausted {
		parts = append(parts, "quota reached: "+q)
	}
	if len(parts) == 0 {
		add(m.NodesEvaluated, "clients evaluated, none fits")
	}
	return strings.Join(parts, ", ")
}

// isPin reports whether the text of a constraint binds a job to one client.
func isPin(constraint string) bool { return strings.HasPrefix(constraint, "${node.unique.id} = ") }

// pinFirst moves the constraints that name the job's client to the front. Nomad counts each client under the first
// constraint that it fails, so all other counts are then about the pod's own client.
func pinFirst(job *api.Job) {
	var pins, others []*api.Constraint
	for _, k := range job.Constraints {
		if isPin(k.LTarget + " " + k.Operand + " ") {
			pins = append(pins, k)
		} else {
			others = append(others, k)
		}
	}
	job.Constraints = append(pins, others...)
}

// relevantConstraints omits the count of the other clients if a job has its own, and Nomad says what that one lacks.
func relevantConstraints(m *api.AllocationMetric) []string {
	all := sortedKeys(m.ConstraintFiltered)
	if own := slices.DeleteFunc(slices.Clone(all), isPin); len(own)+len(m.DimensionExhausted)+len(m.QuotaExhausted) > 0 {
		return own
	}
	return all
}

// UnplacedKinds lists the values that [UnplacedKind] can return. If several values match, the first one wins. Keep
// "cpu" and the other resources before "constraint": if some clients are full and the rest fail a constraint, the user
// needs to add capacity.
var UnplacedKinds = []string{"cpu", "memory", "disk", "network", "devices", "constraint", "no_clients", "other"}

// UnplacedKind reduces an [UnplacedReason] to one word, such as "memory".
func UnplacedKind(reason string) string {
	// A reason can name several causes. The first match in UnplacedKinds wins.
	for _, kind := range UnplacedKinds {
		if strings.Contains(reason, "without enough "+kind) || strings.Contains(reason, "filtered by "+kind) {
			return kind
		}
	}
	if strings.HasPrefix(reason, "no client") {
		return "no_clients"
	}
	return "other"
}
