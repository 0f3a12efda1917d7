// Package policycompile turns NetworkPolicies into the program of a client's nftables table. It is pure.
//
// Each pod has a chain for each direction. It looks the peer up in the sets of the rules without ports. Then a map
// leads from the port to a chain with the sets of that port. So the number of lookups for a packet has a fixed bound.
//
// The maps pods_ingress and pods_egress lead from a pod's address to its chains.
//
// A name is a hash of what the policies ask for, and not of the pods that they select now. So pods with equal policies
// share their chains, and a new pod changes only elements.
package policycompile

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policytable"
)

// The budget of a namespace on one client.
const (
	// maxElements bounds its memory in the kernel. A set, a chain and a rule each count as several elements.
	maxElements                  = 200_000
	setCost, chainCost, ruleCost = 50, 10, 5
	// maxSteps bounds the time of the compiler. A step is about one comparison of a label.
	maxSteps = 5_000_000
	// pieceSteps is the cost of a piece of a port map. Many kernels also follow each piece once for each pod, whenever a
	// pod is added. That is pathSteps.
	pieceSteps, pathSteps = 500, 10
)

// Input is the state of the cluster and of the client.
type Input struct {
	// Owners has the pod of each address in the cluster.
	Owners map[netip.Addr]*Pod
	// Local has the addresses of Owners for which to compile.
	Local      []netip.Addr
	Namespaces map[string]*Namespace
	// Policies are by namespace.
	Policies map[string][]*Policy
	DNS      []DNSTarget
	// Client is the overlay address, from which the client calls the pods on other machines. An ingress rule that has it
	// also admits the client's other addresses, from which it calls its own pods.
	Client netip.Addr
}

// Output is the result of [Compile].
type Output struct {
	Program policytable.Program
	// Gate has the mode of each local address, and the protocols with which it may ask the name server.
	Gate policytable.Gate
	// Refused has the namespaces that are above their budget. Their pods are not in Gate.
	Refused map[string]error
}

func newOutput() Output {
	return Output{policytable.Program{
		Pods: map[netip.Addr][2]string{}, Chains: map[string]policytable.Chain{},
		Sets: map[policytable.SetName]policytable.Set{},
	}, policytable.Gate{}, map[string]error{}}
}

// Compile returns the program for the local pods.
func Compile(in Input) Output {
	local := map[string][]netip.Addr{}
	for _, address := range in.Local {
		namespace := in.Owners[address].Namespace
		local[namespace] = append(local[namespace], address)
	}
	out, cluster := newOutput(), newCluster(in)
	for namespace, addresses := range local {
		t := &tenant{
			cluster: cluster, policies: in.Policies[namespace], out: newOutput(), profiles: map[string]profile{},
			setSteps: map[policytable.SetName]int{},
		}
		for _, address := range addresses {
			t.addPod(address)
		}
		switch {
		case t.elements > maxElements:
			out.Refused[namespace] = fmt.Errorf("its NetworkPolicies need more than %d nftables elements on this client: "+
				"use fewer ipBlocks, ports, or different selectors for many pods", maxElements)
		case t.steps > maxSteps:
			out.Refused[namespace] = errors.New("its NetworkPolicies take too long to compile: " +
				"use fewer ports and overlapping port ranges, or fewer selectors without matchLabels")
		default:
			maps.Copy(out.Gate, t.out.Gate)
			maps.Copy(out.Program.Pods, t.out.Program.Pods)
			maps.Copy(out.Program.Chains, t.out.Program.Chains)
			for name, set := range t.out.Program.Sets {
				out.Program.Sets[name], cluster.sets[name] = set, knownSet{set, t.setSteps[name]}
			}
		}
	}
	return out
}

// tenant compiles for the pods of one namespace. Above the budget, its methods end early, and the output is void.
type tenant struct {
	*cluster
	policies        []*Policy
	out             Output
	elements, steps int
	profiles        map[string]profile
	setSteps        map[policytable.SetName]int
}

// profile is the result for all pods with the same policies and named ports.
type profile struct {
	chains [2]string
	flags  policytable.Flags
}

// spend reports whether the namespace is still within its budget.
func (t *tenant) spend(steps int) bool {
	t.steps += steps
	return t.steps <= maxSteps && t.elements <= maxElements
}

func (t *tenant) matches(s *selector, labels *labelSet) bool {
	return t.spend(s.steps) && s.Matches(labels)
}

func (t *tenant) addPod(address netip.Addr) {
	pod, key := t.Owners[address], make([]byte, len(t.policies))
	var selected []*Policy
	for i, p := range t.policies {
		if t.matches(p.pods, &pod.labels) {
			selected, key[i] = append(selected, p), 1
		}
	}
	if len(selected) == 0 {
		t.out.Gate[address] = policytable.Open | policytable.ResolvesUDP | policytable.ResolvesTCP
		return
	}
	key = fmt.Append(key, pod.ports)
	p, known := t.profiles[string(key)]
	if !known {
		for _, d := range []policytable.Direction{policytable.Ingress, policytable.Egress} {
			p.chains[d] = t.podChain(d, pod, rulesOf(selected, d))
		}
		p.flags = policytable.Checked | t.resolves(rulesOf(selected, policytable.Egress))
		if slices.ContainsFunc(selected, func(p *Policy) bool { return p.limits[policytable.Egress] }) {
			p.flags |= policytable.LimitsEgress
		}
		t.profiles[string(key)] = p
	}
	for _, chain := range p.chains {
		for _, r := range t.out.Program.Chains[chain].Rules {
			t.spend(pathSteps * len(t.out.Program.Sets[r.Set].Chains))
		}
	}
	if slices.ContainsFunc(t.DNS, func(d DNSTarget) bool { return d.server.address == address }) {
		p.flags |= policytable.ServesDNS
	}
	t.out.Program.Pods[address], t.out.Gate[address] = p.chains, p.flags
}

// rulesOf returns one rule for everything if no policy limits the direction.
func rulesOf(policies []*Policy, d policytable.Direction) (rules []*rule) {
	if !slices.ContainsFunc(policies, func(p *Policy) bool { return p.limits[d] }) {
		return []*rule{{anyone: true}}
	}
	for _, p := range policies {
		rules = append(rules, p.rules[d]...)
	}
	return rules
}

// bound is the first port of a rule's range, or the one after its last.
type bound struct {
	port int
	rule *rule
	// change is 1 or -1.
	change int
}

func (t *tenant) podChain(d policytable.Direction, pod *Pod, rules []*rule) string {
	var withoutPorts []*rule
	var named []source
	bounds := map[uint8][]bound{}
	for _, r := range rules {
		if len(r.ports) == 0 {
			withoutPorts = append(withoutPorts, r)
		}
		for _, wanted := range r.ports {
			if wanted.name != "" && d == policytable.Egress { // the number is that of each peer
				named = append(named, t.sourcesOf(r, wanted)...)
				continue
			}
			for _, p := range pod.resolve(wanted) {
				if t.spend(listSteps) {
					bounds[p.protocol] = append(bounds[p.protocol], bound{int(p.first), r, 1}, bound{int(p.last) + 1, r, -1})
				}
			}
		}
		t.spend(len(r.ports))
	}
	out := append(t.allow(d, withoutPorts), t.lookups(policytable.Endpoints, named)...)
	for _, protocol := range slices.Sorted(maps.Keys(bounds)) {
		out = append(out, policytable.Rule{Set: t.portMap(d, bounds[protocol]), Protocol: protocol})
	}
	return t.chain(d, out)
}

// portMap cuts the ports at each bound, and gives each piece the chain of the rules that cover it.
func (t *tenant) portMap(d policytable.Direction, bounds []bound) policytable.SetName {
	slices.SortFunc(bounds, func(a, b bound) int { return a.port - b.port })
	set, covering := policytable.Set{Chains: map[policytable.Key]string{}}, map[*rule]int{}
	var text strings.Builder
	for i, b := range bounds[:len(bounds)-1] {
		if covering[b.rule] += b.change; covering[b.rule] == 0 {
			delete(covering, b.rule)
		}
		if next := bounds[i+1].port; next > b.port && len(covering) > 0 && t.spend(pieceSteps+len(covering)) {
			keys := policytable.Interval(uint16(b.port), uint16(next-1))
			chain := t.chain(d, t.allow(d, slices.Collect(maps.Keys(covering))))
			set.Keys, set.Chains[keys[0]] = append(set.Keys, keys...), chain
			fmt.Fprintln(&text, b.port, next, chain)
		}
	}
	return t.set(policytable.Ports.Name(hash(text.String())), func() policytable.Set { return set })
}

func (t *tenant) chain(d policytable.Direction, rules []policytable.Rule) string {
	name := d.String() + "_" + hash(fmt.Sprint(rules))
	if _, exists := t.out.Program.Chains[name]; !exists {
		t.out.Program.Chains[name] = policytable.Chain{Direction: d, Rules: rules}
		t.elements += chainCost + ruleCost*len(rules)
	}
	return name
}
