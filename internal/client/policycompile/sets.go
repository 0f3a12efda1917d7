package policycompile

import (
	"cmp"
	"encoding/binary"
	"iter"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/labels"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policytable"
)

const (
	// maxLookups is the number of sets of each kind in a chain. Up to it, each peer has a set of its own, which all
	// chains share. More peers are joined.
	maxLookups = 8
	// listSteps is the cost of an item that the compiler holds in a list, and sorts. It also bounds that memory.
	listSteps = 25
)

// cluster is what the namespaces share during one compilation.
type cluster struct {
	Input
	// members has the pods of each namespace, under the label "" and under each label that a selector requires.
	members map[string]map[string][]*member
	sets    map[policytable.SetName]knownSet
}

type member struct {
	*Pod
	address netip.Addr
}

// knownSet has the steps that a set has taken. Each namespace pays them, so that their order has no effect.
type knownSet struct {
	policytable.Set
	steps int
}

func newCluster(in Input) *cluster {
	required := map[string]bool{}
	for _, policies := range in.Policies {
		for _, p := range policies {
			for _, r := range slices.Concat(p.rules[:]...) {
				for _, peer := range r.peers {
					for _, label := range cmp.Or(peer.pods, everything).oneOf {
						required[label] = true
					}
				}
			}
		}
	}
	c := &cluster{in, map[string]map[string][]*member{}, map[policytable.SetName]knownSet{}}
	for address, pod := range in.Owners {
		if c.members[pod.Namespace] == nil {
			c.members[pod.Namespace] = map[string][]*member{}
		}
		index, m := c.members[pod.Namespace], &member{pod, address}
		index[""] = append(index[""], m)
		for i := range pod.labels.ends {
			if label := pod.labels.pair(i); required[label] {
				index[label] = append(index[label], m)
			}
		}
	}
	return c
}

var (
	everything = &selector{Selector: labels.Everything(), steps: 1}
	allPods    = &peer{id: "all", pods: everything, namespaces: everything}
)

// source is a peer, with a named port if it is for a set of endpoints.
type source struct {
	*peer
	port port
}

func (t *tenant) sourcesOf(r *rule, named port) (sources []source) {
	peers := r.peers
	if r.anyone {
		peers = []*peer{allPods}
	}
	if t.spend(listSteps * len(peers)) {
		for _, p := range peers {
			sources = append(sources, source{p, named})
		}
	}
	return sources
}

// allow returns the lookups for the peers of the rules.
func (t *tenant) allow(d policytable.Direction, rules []*rule) []policytable.Rule {
	if slices.ContainsFunc(rules, func(r *rule) bool { return r.anyone }) {
		return []policytable.Rule{{}}
	}
	var groups, blocks []source
	for _, r := range rules {
		for _, s := range t.sourcesOf(r, port{}) {
			if s.pods != nil {
				groups = append(groups, s)
			} else {
				blocks = append(blocks, s)
			}
		}
	}
	out := append(t.lookups(policytable.Peers, groups), t.lookups(policytable.Ranges, blocks)...)
	if d == policytable.Ingress && t.Client.IsValid() &&
		slices.ContainsFunc(blocks, func(s source) bool { return t.hasMember(s.peer, member{address: t.Client}) }) {
		out = append(out, policytable.Rule{Client: true})
	}
	return out
}

func (t *tenant) lookups(kind policytable.Kind, sources []source) (rules []policytable.Rule) {
	if len(sources) == 0 || !t.spend(0) {
		return nil
	}
	slices.SortFunc(sources, func(a, b source) int {
		return cmp.Or(strings.Compare(a.id, b.id), byName(a.port, b.port), cmp.Compare(a.port.protocol, b.port.protocol))
	})
	sources = slices.CompactFunc(sources, func(a, b source) bool { return a.id == b.id && a.port == b.port })
	for part := range slices.Chunk(sources, (len(sources)+maxLookups-1)/maxLookups) {
		var ids []string
		for _, s := range part {
			ids = append(ids, s.id, s.port.name, strconv.Itoa(int(s.port.protocol)))
		}
		rules = append(rules, policytable.Rule{Set: t.set(kind.Name(hash(ids...)), func() policytable.Set {
			if kind == policytable.Ranges {
				return t.rangeSet(part)
			}
			return t.podSet(part)
		})})
	}
	return rules
}

// set adds a set to the output. It calls build unless another namespace has the same set.
func (t *tenant) set(name policytable.SetName, build func() policytable.Set) policytable.SetName {
	if _, exists := t.out.Program.Sets[name]; exists {
		return name
	}
	before := t.steps
	set, known := t.sets[name]
	if t.steps += set.steps; !known {
		set.Set = build()
	}
	t.out.Program.Sets[name], t.setSteps[name] = set.Set, t.steps-before
	t.elements += setCost + len(set.Keys)
	return name
}

func (t *tenant) rangeSet(sources []source) (set policytable.Set) {
	var all []span
	for _, s := range sources {
		if t.spend(listSteps * len(s.ranges)) {
			all = append(all, s.ranges...)
		}
	}
	for _, s := range merge(all) {
		set.Keys = append(set.Keys, policytable.Interval(s.first, s.last)...)
	}
	return set
}

func (t *tenant) podSet(sources []source) policytable.Set {
	keys := map[policytable.Key]bool{}
	for _, s := range sources {
		for m := range t.membersOf(s.peer) {
			if s.port.name == "" {
				keys[policytable.Address(m.address)] = true
			} else if len(keys) <= maxElements {
				for _, p := range m.resolve(s.port) {
					keys[policytable.Endpoint(m.address, p.protocol, p.first)] = true
				}
			}
		}
	}
	return policytable.Set{Keys: slices.Sorted(maps.Keys(keys))}
}

// membersOf returns the pods that a peer includes.
func (t *tenant) membersOf(p *peer) iter.Seq[*member] {
	namespaces, labels := t.members, []string{""}
	if p.pods != nil && p.namespaces == nil {
		namespaces = map[string]map[string][]*member{p.namespace: t.members[p.namespace]}
	}
	if p.pods != nil && p.pods.oneOf != nil {
		labels = p.pods.oneOf
	}
	return func(yield func(*member) bool) {
		for namespace, index := range namespaces {
			if !t.spend(len(labels)) {
				return
			} else if !t.hasNamespace(p, namespace) {
				continue
			}
			for _, label := range labels {
				for _, m := range index[label] {
					if t.hasMember(p, *m) && !yield(m) {
						return
					}
				}
			}
		}
	}
}

func (t *tenant) hasNamespace(p *peer, name string) bool {
	if p.namespaces == nil {
		return p.pods == nil || name == p.namespace
	}
	namespace := t.Namespaces[name]
	return p.namespaces.Empty() || namespace != nil && t.matches(p.namespaces, &namespace.labels)
}

// hasMember leaves the namespace to hasNamespace. The member may lack a pod or an address.
func (t *tenant) hasMember(p *peer, m member) bool {
	if p.pods != nil {
		return m.Pod != nil && t.matches(p.pods, &m.labels)
	} else if !t.spend(1) || !m.address.Is4() {
		return false
	}
	number := binary.BigEndian.Uint32(m.address.AsSlice())
	i, _ := slices.BinarySearchFunc(p.ranges, number, func(s span, n uint32) int { return cmp.Compare(s.last, n) })
	return i < len(p.ranges) && p.ranges[i].first <= number
}
