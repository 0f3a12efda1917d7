package translate

import (
	"errors"
	"math/bits"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/limits"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/limits/yamlsize"
)

// The range and the default of Nomad's job priorities.
const (
	minPriority     = 1
	defaultPriority = 50
	maxPriority     = 100
	// systemPriority is the lowest priority of Kubernetes' system classes.
	systemPriority = 2_000_000_000
)

// priority maps a Kubernetes priority to Nomad's range from 1 to 100. The default priority becomes 50, and system
// classes become 100. Other priorities use a logarithmic scale, so close values can get the same Nomad priority.
func priority(p *int32) int {
	switch {
	case p == nil || *p == 0:
		return defaultPriority
	case *p >= systemPriority:
		return maxPriority
	case *p > 0:
		return defaultPriority + bits.Len32(uint32(*p))
	}
	return max(minPriority, defaultPriority-bits.Len64(uint64(-int64(*p))))
}

// placementRule is an entry of [AnnotationConstraints] or [AnnotationAffinities].
type placementRule struct {
	Attribute string `json:"attribute"`
	Operator  string `json:"operator"`
	Value     string `json:"value"`
	Weight    *int8  `json:"weight"`
}

var operators = []string{
	"=", "==", "is", "!=", "not", "<", "<=", ">", ">=", "regexp", "version", "semver",
	"set_contains", "set_contains_all", "set_contains_any", "is_set", "is_not_set",
}

// placement adds constraints and affinities to the job: the client of the pod's Node, and the pod's annotations.
func (b *builder) placement() {
	if client := b.in.Node.Client; client != "" {
		b.constrain(api.Constraint{LTarget: "${node.unique.id}", Operand: "=", RTarget: client})
	} else {
		b.requireArchitecture()
	}
	for _, r := range b.placementRules(AnnotationConstraints) {
		if r.Weight != nil {
			b.reject("metadata.annotations["+AnnotationConstraints+"]",
				"a constraint has no weight: remove it, or use %s", AnnotationAffinities)
		}
		b.job.Constraints = append(b.job.Constraints,
			&api.Constraint{LTarget: r.Attribute, Operand: r.Operator, RTarget: r.Value})
	}
	for _, r := range b.placementRules(AnnotationAffinities) {
		if r.Weight == nil {
			r.Weight = new(int8(50))
		}
		if *r.Weight < -100 || *r.Weight > 100 || *r.Weight == 0 {
			b.reject("metadata.annotations["+AnnotationAffinities+"]",
				"weight %d is invalid: use -100 to 100, except 0", *r.Weight)
		}
		b.job.Affinities = append(b.job.Affinities,
			&api.Affinity{LTarget: r.Attribute, Operand: r.Operator, RTarget: r.Value, Weight: r.Weight})
	}
}

func (b *builder) placementRules(annotation string) []placementRule {
	raw, ok := b.pod.Annotations[annotation]
	if !ok {
		return nil
	}
	field := "metadata.annotations[" + annotation + "]"
	if err := yamlsize.Check([]byte(raw), limits.AnnotationBytes.Most); err != nil {
		b.reject(field, "%v", err)
		return nil
	}
	var out []placementRule
	if err := yaml.UnmarshalStrict([]byte(raw), &out); err != nil {
		b.reject(field, "must be a YAML list of {attribute, operator, value}: %v", err)
		return nil
	}
	for i := range out {
		r := &out[i]
		if r.Operator == "" {
			r.Operator = "="
		}
		needsValue := r.Operator != "is_set" && r.Operator != "is_not_set"
		switch {
		case !slices.Contains(operators, r.Operator):
			b.reject(field, "entry %d: operator %q is unknown: use one of %s", i+1, r.Operator, strings.Join(operators, ", "))
		case r.Attribute == "":
			b.reject(field, "entry %d: set attribute, such as ${attr.cpu.arch}", i+1)
		case needsValue == (r.Value == ""):
			verb := map[bool]string{true: "requires a value", false: "must have no value"}
			b.reject(field, "entry %d: operator %s %s", i+1, r.Operator, verb[needsValue])
		case !needsValue && annotation == AnnotationAffinities:
			b.reject(field, "entry %d: an affinity cannot have operator %s: compare the attribute with a value", i+1, r.Operator)
		default:
			if err := r.checkValue(&b.used.regexps); err != nil {
				b.reject(field, "entry %d: %v", i+1, err)
				if errors.As(err, new(*limits.Error)) {
					return nil
				}
			}
		}
	}
	return out
}
