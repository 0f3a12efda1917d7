// Package names has the one table of our labels, annotations and other keys, each with the objects that it belongs on.
//
// docs/reference/annotations.md and the data in deploy/kubernetes/names.yaml are generated from it.
package names

import (
	"maps"
	"slices"
	"strings"
	"sync"
)

// Prefix begins all names, except those with a variable part, which have a subdomain of it.
const Prefix = "nomad-kubelet.io/"

// Kinds of a [Place]. Workload represents the metadata around a pod template.
const Pod, Claim, Workload = "Pod", "PersistentVolumeClaim", "workload"

// Fields of a [Place]. Selector represents all rules with which a pod chooses a Node.
const Labels, Annotations, Selector, Tolerations = "labels", "annotations", "nodeSelector", "tolerations"

// BesideRun represents any value of a label in a namespace that is meant for Nomad.
const BesideRun = "<beside run>"

// Place is a field in a kind of object.
type Place struct {
	Kind, Field string
	// values tell our label without its prefix from another's label of that name. If exclusive, no others work here.
	values    []string
	exclusive bool
}

func (p Place) with(values ...string) Place { p.values = values; return p }
func (p Place) only(values ...string) Place { p.values, p.exclusive = values, true; return p }

func (p Place) is(other Place) bool { return p.Kind == other.Kind && p.Field == other.Field }

// String returns a text such as "Pod's labels".
func (p Place) String() string { return p.Kind + "'s " + p.Field }

// Has returns the form in which a [Name] lists the place together with a value.
func (p Place) Has(value string) string { return p.String() + " with the value " + value }

// Section is a group of rows.
type Section struct {
	// Yours is true if users set these names. Otherwise, our programs do.
	Yours bool
	// VM is true if they work only for a VM.
	VM   bool
	Rows []Row
}

// Row is one use of a name.
type Row struct {
	// Name lacks the [Prefix]. A name with a subdomain is complete, and ends with a placeholder.
	Name   string
	Places []Place
	// Value and Guide are for the reference page. Guide is the label of a link.
	Value, Guide string
}

// Key returns the name as it is in an object.
func (r Row) Key() string {
	if strings.Contains(r.Name, "/") {
		return r.Name
	}
	return Prefix + r.Name
}

// Name sums up the rows of a name. Its lists have the results of [Place.String] and [Place.Has].
type Name struct {
	Key string
	// Right has the places where the name is no mistake, and Advised those of them where a user would write it.
	Right, Advised []string
	// Bare has the places where the name is ours even without its prefix.
	Bare []string
	// Longer has, for some wrong places, the sorted keys of the names that this one is probably short for.
	Longer map[string][]string
	VM     bool
}

// ID returns the key of a name in [All]: the name, up to its variable part.
func ID(key string) string {
	if domain, _, ok := strings.Cut(key, "/"); ok && !strings.HasPrefix(key, Prefix) {
		return domain + "/"
	}
	return key
}

// All returns the names by their [ID]. The caller must not change them.
var All = sync.OnceValue(func() map[string]*Name {
	all := map[string]*Name{}
	for _, s := range Table {
		for _, r := range s.Rows {
			id := ID(r.Key())
			if all[id] == nil {
				all[id] = &Name{Key: r.Key(), Longer: map[string][]string{}, VM: s.VM}
			}
			for _, p := range r.Places {
				all[id].add(p, s.Yours)
			}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(all)) {
		for _, n := range all {
			n.addLonger(all[id])
		}
	}
	return all
})

// addLonger notes another name that begins or ends with this one, for the objects that only the other belongs on.
func (n *Name) addLonger(other *Name) {
	if !strings.HasPrefix(other.Key, n.Key+"-") && !strings.HasSuffix(other.Key, "-"+strings.TrimPrefix(n.Key, Prefix)) {
		return
	}
	for _, advised := range other.Advised {
		places := confusedWith(advised)
		if slices.ContainsFunc(places, func(place string) bool { return slices.Contains(n.Advised, place) }) {
			continue
		}
		for _, place := range places {
			if !n.IsRight(place) {
				n.Longer[place] = append(n.Longer[place], other.Key)
			}
		}
	}
}

// confusedWith returns a place, and those where a user writes its names by mistake.
func confusedWith(place string) []string {
	metadata := func(kind string) []string {
		return []string{Place{Kind: kind, Field: Labels}.String(), Place{Kind: kind, Field: Annotations}.String()}
	}
	switch kind, _, _ := strings.Cut(place, "'s "); {
	case !slices.Contains(metadata(kind), place):
		return []string{place}
	case kind == Pod:
		return append(metadata(Pod), metadata(Workload)...)
	default:
		return metadata(kind)
	}
}

func (n *Name) add(p Place, yours bool) {
	allow := func(place string, advised bool) {
		if !slices.Contains(n.Right, place) {
			n.Right = append(n.Right, place)
		}
		if advised && !slices.Contains(n.Advised, place) {
			n.Advised = append(n.Advised, place)
		}
	}
	for _, value := range p.values {
		if n.Bare = append(n.Bare, p.Has(value)); p.exclusive {
			allow(p.Has(value), yours)
		}
		if p.exclusive && p.is(podLabels) {
			allow(serviceLabels.Has(value), false)
		}
	}
	if p.exclusive {
		return
	}
	if allow(p.String(), yours); p.is(podLabels) { // kubectl expose copies the labels of a pod or a workload
		allow(serviceLabels.String(), false)
	}
	switch {
	case p.is(nodeLabels):
		allow(podSelector.String(), !yours)
	case p.is(nodeTaints):
		allow(Place{Kind: Pod, Field: Tolerations}.String(), true)
	case yours && p.is(podLabels): // a StatefulSet copies the labels of its selector
		allow(claimLabels.String(), false)
	case !yours && p.is(podAnnotations): // from an exported pod
		allow(Place{Kind: Workload, Field: Annotations}.String(), false)
	case yours && p.Field == Annotations:
		n.Bare = append(n.Bare, p.String())
	}
}

// IsRight reports whether the name is right in a place that has these descriptions.
func (n *Name) IsRight(here ...string) bool {
	return slices.ContainsFunc(here, func(place string) bool { return slices.Contains(n.Right, place) })
}
