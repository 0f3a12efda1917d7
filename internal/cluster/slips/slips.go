// Package slips finds our names that nothing reads, because they are misspelled, lack their prefix or are in the wrong
// place. It also finds the claims that a VM does not use.
//
// The policy in deploy/kubernetes/names.yaml has the same rules and texts, for kubectl. TestSlips in test/e2e compares
// them. It refuses a slip that [Slip.Certain] selects, unless the object had it before, or a controller has copied it.
//
// The rules of scheduling that it checks are a pod's nodeSelector, tolerations, node affinity and each topologyKey, the
// scheduling of a RuntimeClass, the allowedTopologies of a StorageClass and the nodeAffinity of a PersistentVolume.
// There is no finding if a workload has the same key in its pod template, if the object also has the name with its
// prefix, or if a name without any prefix is on another kind of object or is a label with a value that is not ours.
//
// The policy checks pods, workloads, claims, PersistentVolumes, StorageClasses, RuntimeClasses, namespaces, Nodes,
// Services, Ingresses, NetworkPolicies and ConfigMaps. It suggests names for at most 16 unknown keys.
package slips

import (
	"regexp"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/names"
)

// Kind is a kind of slip.
type Kind int

// The kinds of slips.
const (
	// Ignored is a name that is unknown or in the wrong place.
	Ignored Kind = iota
	// Unprefixed is a name whose prefix is missing or misspelled.
	Unprefixed
	// UnusedClaim is a claim that a VM neither mounts nor boots from.
	UnusedClaim
)

// Slip is one finding. It contains no value of the object.
type Slip struct {
	Kind               Kind
	Field, Effect, Fix string
}

func (s Slip) String() string { return s.Field + " " + s.Effect + ": " + s.Fix }

// Certain reports whether the name is ours for sure. One without our prefix can be somebody else's.
func (s Slip) Certain() bool { return s.Kind != Unprefixed }

const noEffect = "has no effect"

var (
	ourPrefix = regexp.MustCompile(`(?i)^([^/]*[.])?nomad-kubelet[.]io/`)
	// nearPrefix allows a wrong, missing, extra or swapped letter in each word. [mayBeOurs] requires that one word is
	// right. A longer ending makes it the domain of somebody else, unless that is Kubernetes.
	nearPrefix = regexp.MustCompile(`(?i)^([^/]*[.])?` +
		`([^.]{1,3}mad|n[^.]{1,3}ad|no[^.]{1,3}d|nom[^.]{1,3})[-_.]?` +
		`(kub[^.]{1,4}|kubel[^.]{3}|ku[^.]{2,3}let|[^.]{2,4}elet)` +
		`(([.]k8s|[.]kubernetes)?[.]?[^./]{0,5}/|[.]io[^/]+$)`)
	// halfPrefix has only one of the words. It counts as no prefix.
	halfPrefix = regexp.MustCompile(`^(nomad|kubelet)([.]io)?/`)
)

// In returns the slips of an object. vms are the RuntimeClasses that select a VM.
func In(kind string, o metav1.Object, vms []string) (found []Slip) {
	s := newSubject(kind, o)
	for _, at := range s.spots {
		first := len(found)
		for key, value := range at.keys {
			if kind == names.Pod && at.place.Kind == kind && key == "run" && value == o.GetName() { // from kubectl run
				continue
			}
			if slip, ok := s.judge(at, key, value); ok {
				found = append(found, slip)
			}
		}
		slices.SortFunc(found[first:], func(a, b Slip) int { return strings.Compare(a.Field, b.Field) })
	}
	if s.pod != nil {
		found = append(found, s.ofVM(vms)...)
	}
	return found
}

// mayBeOurs spares most keys all other work.
func mayBeOurs(key string) bool {
	lower := strings.ToLower(key)
	return strings.Contains(lower, "nomad") || strings.Contains(lower, "kubelet") || names.All()[names.Prefix+key] != nil
}

func (s *subject) judge(at spot, key, value string) (slip Slip, found bool) {
	// Kubernetes and Helm charts give a workload the labels of its template.
	if copied, ok := at.template[key]; !mayBeOurs(key) || ok && copied == value {
		return slip, false
	}
	here := []string{at.place.String(), at.place.Has(value)}
	written := names.All()[names.ID(key)]
	meant, ours := written, ourPrefix.MatchString(key)
	if written == nil && (ours || nearPrefix.MatchString(key)) {
		meant = names.Nearest(key, here...)
	} else if written == nil {
		meant = at.withoutPrefix(key, value)
	}
	if written != nil && written.IsRight(here...) || !ours && (meant == nil || at.has(meant.Key)) {
		return slip, false
	}

	slip = Slip{Field: at.path + "[" + key + "]", Effect: noEffect}
	if !ours {
		slip.Kind = Unprefixed
	}
	if at.place.Field == names.Selector || at.place.Field == names.Tolerations {
		slip.Effect = "is not on our Nodes"
	}
	elsewhere := func(name *names.Name) string {
		if name.IsRight(here...) {
			return ""
		}
		return " in " + s.placeFor(name, value)
	}
	switch {
	case meant == nil:
		slip.Fix = "use a name from docs/reference/annotations.md"
	case meant.Longer[at.place.String()] != nil:
		longer := meant.Longer[at.place.String()]
		slip.Fix = "did you mean " + strings.Join(longer, " or ") + elsewhere(names.All()[longer[0]]) + "?"
	case len(meant.Advised) == 0:
		slip.Fix = "remove it, because only our programs set it"
	case written != nil:
		slip.Fix = "move it to " + s.placeFor(meant, value)
	default:
		name := meant.Key + elsewhere(meant)
		if slip.Fix = "did you mean " + name + "?"; names.Prefix+lastPart(key) == meant.Key {
			slip.Fix = "write " + name
		}
	}
	return slip, true
}

func lastPart(key string) string { return key[strings.LastIndex(key, "/")+1:] }

func (at spot) has(key string) bool {
	_, here := at.keys[key]
	_, inTemplate := at.template[key]
	return here || inTemplate
}

// withoutPrefix returns the name that a key is without our prefix, or nil. Others use such keys, too, so the place and
// the value must be ours.
func (at spot) withoutPrefix(key, value string) *names.Name {
	if halfPrefix.MatchString(key) {
		key = lastPart(key)
	}
	name, place := names.All()[names.Prefix+key], at.place
	if place.Kind == names.Workload {
		place.Kind = names.Pod
	}
	sends := func(key string) bool { return at.keys[key] == "always" || at.keys[key] == "sandbox" }
	if name != nil && slices.ContainsFunc(name.Bare, func(p string) bool {
		return p == place.String() || p == place.Has(value) ||
			p == place.Has(names.BesideRun) && (sends("run") || sends(names.Prefix+"run"))
	}) {
		return name
	}
	return nil
}

// placeFor returns the field of this object that a name belongs in, or else the other objects.
func (s *subject) placeFor(name *names.Name, value string) string {
	for _, at := range s.spots {
		if slices.Contains(name.Advised, at.place.String()) || slices.Contains(name.Advised, at.place.Has(value)) {
			return at.path
		}
	}
	return "a " + strings.Join(name.Advised, ", or a ")
}
