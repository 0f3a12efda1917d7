package cnipolicy

import (
	"fmt"
	"iter"
	"net/netip"
	"path"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Policy identifies a policy. A clusterwide one has no Namespace.
type Policy struct{ Kind, Namespace, Name string }

func (p Policy) String() string { return p.Kind + " " + path.Join(p.Namespace, p.Name) }

// Mismatch is a policy that treats a pod on Nomad differently than the same pod on a regular node. Cilium learns the
// labels only of the pods that it has connected itself. All others are addresses outside the cluster.
type Mismatch struct {
	Policy Policy
	// Problem continues a sentence that begins with the policy.
	Problem, Breaks, Fix string
}

// peer is a pod that the rules of other pods can name.
type peer struct {
	pod    *corev1.Pod
	labels map[string]string
	// services select the pod.
	services []metav1.ObjectMeta
	// addresses is the range of the pods on Nomad. It is the zero value if that is unknown.
	addresses netip.Prefix
	// steps has the work of [peer.repeated] for the rules of each namespace.
	steps map[string]int
}

// mostSteps limits peer.steps, because each pod is compared with the policies of all namespaces.
const mostSteps = 5_000_000

// direction is the ingress or the egress of the policies of a namespace, or of the clusterwide ones.
type direction struct {
	namespace string
	egress    bool
}

// share is [rule.share] for the pod's range. Of an unknown range, only a rule for all addresses has a share.
func (p *peer) share(r *rule) (some, all bool) {
	if p.addresses.IsValid() {
		return r.share(p.addresses)
	}
	_, all = r.share(anywhere)
	return all, all
}

// mismatches returns the rules that have another effect if the pod runs on Nomad. An allow rule that matches only there
// is not among them, because it is the way out for the others.
func (p *peer) mismatches(rules []rule) iter.Seq2[*rule, Mismatch] {
	atHome, onNomad := map[direction][]*rule{}, map[direction][]*rule{}
	var selecting, partly []*rule
	admits, anyAdmits := map[direction]bool{}, map[bool]bool{}
	p.steps = map[string]int{}
	for i := range rules {
		r := &rules[i]
		d := direction{r.policy.Namespace, r.egress}
		if r.selects(p) {
			selecting = append(selecting, r)
			atHome[d] = append(atHome[d], r)
			if !r.deny {
				admits[d], anyAdmits[r.egress] = true, true
			}
		}
		some, all := p.share(r)
		if all {
			onNomad[d] = append(onNomad[d], r)
		}
		if some && r.deny {
			partly = append(partly, r)
		}
	}
	return func(yield func(*rule, Mismatch) bool) {
		for _, r := range selecting {
			if !p.repeated(r, onNomad) && !yield(r, p.unmatched(r)) {
				return
			}
		}
		for _, r := range partly {
			ns := r.policy.Namespace
			admitted := admits[direction{ns, r.egress}] || admits[direction{"", r.egress}] || ns == "" && anyAdmits[r.egress]
			if (r.open || admitted) && !p.repeated(r, atHome) && !yield(r, p.denied(r)) {
				return
			}
		}
	}
}

// repeated reports whether some rules have the effect of r, for all its pods and ports. Above mostSteps, none has.
func (p *peer) repeated(r *rule, by map[direction][]*rule) bool {
	ns := r.subject.namespace() // the rules of other namespaces are for other pods
	steps := p.steps[ns]
	defer func() { p.steps[ns] = steps }()
	has := func(rules []*rule, want port) bool {
		for _, o := range rules {
			if steps += 1 + len(o.ports) + len(o.subject)*len(r.subject); steps > mostSteps {
				return false
			}
			if o.deny == r.deny && o.subject.includes(r.subject) && o.has(want) {
				return true
			}
		}
		return false
	}
	return !slices.ContainsFunc(r.portsFor(p.pod), func(want port) bool {
		return !has(by[direction{ns, r.egress}], want) && (ns == "" || !has(by[direction{"", r.egress}], want))
	})
}

// section returns the field of the policy that has the rule, and the first word of its fields for peers.
func (r *rule) section() (name, side string) {
	name, side = "ingress", "from"
	if r.egress {
		name, side = "egress", "to"
	}
	if r.deny {
		name += "Deny"
	}
	return name, side
}

func (p *peer) unmatched(r *rule) Mismatch {
	section, side := r.section()
	m := Mismatch{Policy: r.policy, Breaks: "Cilium drops this traffic",
		Problem: "selects the pod in an " + section + " rule, and Cilium does not recognize pods on Nomad"}
	effect := "admits"
	if r.deny {
		m.Breaks, effect = "Cilium does not deny this traffic", "denies"
	}
	ports := "the same ports"
	if r.egress && slices.ContainsFunc(r.ports, func(p port) bool { return p.name != "" }) {
		ports = "the numbers of its named ports"
	}
	field := side + "CIDR"
	if r.policy.Kind == networkPolicy {
		field = "the ipBlock"
	}
	m.Fix = fmt.Sprintf("add an %s rule with %s %s and %s, which %s all pods on Nomad",
		section, field, p.addresses, ports, effect)
	if !p.addresses.IsValid() {
		m.Fix = "set virtualNodes[].burstCIDR to the range from which pods on Nomad call, and add a rule for that range"
	}
	return m
}

func (p *peer) denied(r *rule) Mismatch {
	section, side := r.section()
	m := Mismatch{Policy: r.policy, Breaks: "Cilium drops this traffic",
		Problem: "has an " + section + " rule for addresses outside the cluster, and Cilium takes pods on Nomad for such"}
	addresses := "the range of the pods on Nomad"
	if p.addresses.IsValid() {
		addresses = p.addresses.String()
	}
	m.Fix = fmt.Sprintf("use %sCIDRSet in that rule, and except %s", side, addresses)
	return m
}
