package translate

import (
	"cmp"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
)

var (
	// architectures has Go's names, which both Kubernetes and Nomad use.
	architectures = []string{"386", "amd64", "arm", "arm64", "loong64", "ppc64le", "riscv64", "s390x"}
	archLabels    = []string{corev1.LabelArchStable, "beta.kubernetes.io/arch"}
)

// requireArchitecture turns the architectures that a pod selects into a constraint. The Node of a pool has one in its
// label, but its clients can have several.
func (b *builder) requireArchitecture() {
	allowed := slices.DeleteFunc(slices.Clone(architectures), func(arch string) bool { return !allowsArch(&b.pod.Spec, arch) })
	if len(allowed) == len(architectures) {
		return
	}
	k := api.Constraint{LTarget: "${attr.cpu.arch}", Operand: "=", RTarget: cmp.Or(strings.Join(allowed, ","), "none")}
	if len(allowed) > 1 {
		k.Operand = "set_contains_any"
	}
	b.constrain(k)
}

// allowsArch applies the node selector and the required node affinity, as if all their other labels matched.
func allowsArch(spec *corev1.PodSpec, arch string) bool {
	for _, key := range archLabels {
		if value, set := spec.NodeSelector[key]; set && value != arch {
			return false
		}
	}
	excludes := func(r corev1.NodeSelectorRequirement) bool {
		if !slices.Contains(archLabels, r.Key) {
			return false
		}
		switch r.Operator {
		case corev1.NodeSelectorOpIn:
			return !slices.Contains(r.Values, arch)
		case corev1.NodeSelectorOpNotIn:
			return slices.Contains(r.Values, arch)
		}
		return r.Operator != corev1.NodeSelectorOpExists
	}
	hasTerms := false
	required := firstSet(firstSet(spec.Affinity).NodeAffinity).RequiredDuringSchedulingIgnoredDuringExecution
	for _, term := range firstSet(required).NodeSelectorTerms {
		if len(term.MatchExpressions)+len(term.MatchFields) == 0 {
			continue // it matches no Node
		}
		if hasTerms = true; !slices.ContainsFunc(term.MatchExpressions, excludes) {
			return true
		}
	}
	return !hasTerms
}
