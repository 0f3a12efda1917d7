package guard

import (
	"regexp"
	"slices"
	"strings"

	"github.com/coreos/go-iptables/iptables"
)

// A sharedChain is the listing of a built-in chain of iptables. Its methods decide where our rules belong.
type sharedChain struct {
	program *iptables.IPTables
	name    string
	// closed is true if the chain's policy drops.
	closed bool
	rules  []sharedRule
	// below has the rules of the gate and of the chains with policies, if a rule jumps there.
	below map[string][]sharedRule
}

type sharedRule struct {
	// match has the conditions as iptables prints them, without the comment.
	match, target string
	ours          bool
}

var (
	ruleComment = regexp.MustCompile(` -m comment --comment ("(?:[^"\\]|\\.)*"|\S+)`)
	ruleTarget  = regexp.MustCompile(` -[jg] (\S+).*`)
	anyPacket   = regexp.MustCompile(`^(-m (conntrack --ctstate|state --state) \S*NEW\S*)?$`)
	// policyChain matches the chains in which Calico, kube-router, Weave and Azure enforce NetworkPolicies.
	policyChain = regexp.MustCompile(`^(cali-|KUBE-ROUTER-|WEAVE-NPC|AZURE-NPM)`)
)

func parseChain(program *iptables.IPTables, name string, lines []string) sharedChain {
	c := sharedChain{program: program, name: name, below: map[string][]sharedRule{}}
	for _, line := range lines {
		text, isRule := strings.CutPrefix(line, "-A "+name)
		if !isRule {
			c.closed = c.closed || strings.HasPrefix(line, "-P ") && !strings.HasSuffix(line, " ACCEPT")
			continue
		}
		var r sharedRule
		comment := ruleComment.FindStringSubmatch(text)
		text = ruleComment.ReplaceAllString(text, "")
		if target := ruleTarget.FindStringSubmatch(text); target != nil {
			r.target = target[1]
		}
		r.match = strings.TrimSpace(ruleTarget.ReplaceAllString(text, ""))
		r.ours = comment != nil && comment[1] == Table && (r.target == "ACCEPT" || r.target == gate)
		c.rules = append(c.rules, r)
	}
	return c
}

func (r sharedRule) refuses() bool { return r.target == "DROP" || r.target == "REJECT" }

// decides reports whether the rule can keep a packet from being accepted.
func (r sharedRule) decides() bool {
	return !r.ours && !slices.Contains([]string{"", "ACCEPT", "LOG", "NFLOG", "MARK", "CONNMARK", "TCPMSS"}, r.target)
}

func (r sharedRule) leadsToPolicies() bool { return policyChain.MatchString(r.target) }

func (c sharedChain) drops() bool {
	return c.closed || slices.ContainsFunc(c.rules, sharedRule.refuses)
}

// A place has the indexes from first to before end, at which our rules may be. A new rule gets the position.
type place struct{ first, end, position int }

func (c sharedChain) anywhere() place { return place{0, len(c.rules), 1} }

// afterOthers is the place at which our rules override only the chain's default: its policy, or a rule that refuses all
// packets. ufw has that rule in a chain of its own, after one that logs.
func (c sharedChain) afterOthers() place {
	p, later := place{end: len(c.rules), position: atEnd}, false
	for i, r := range slices.Backward(c.rules) {
		if r.refuses() && anyPacket.MatchString(r.match) || r.target == "ufw-after-logging-forward" && !later {
			p.end, p.position, later = i, i+1, false
		} else if r.decides() && !strings.HasPrefix(r.target, "ufw-") {
			later = true
		}
	}
	for i, r := range c.rules[:p.end] {
		if r.decides() {
			p.first = i + 1
		}
	}
	return p
}

// plan deletes our rules that are not wanted, or too early. If the rules are needed, it first adds the missing ones, so
// that a rule moves without a gap. iptables deletes the first of two equal rules.
func (c sharedChain) plan(want []string, needed bool, p place) (edits []edit) {
	for _, match := range want {
		if needed && !slices.ContainsFunc(c.rules[p.first:p.end], func(r sharedRule) bool { return r.ours && r.match == match }) {
			edits = append(edits, edit{c.program, c.name, match, "ACCEPT", p.position})
		}
	}
	for i, r := range c.rules {
		if r.ours && (i < p.first || !slices.Contains(want, r.match)) {
			edits = append(edits, edit{c.program, c.name, r.match, r.target, remove})
		}
	}
	return edits
}

// planAfterOthers is plan for a Kubernetes node. If it begins by emptying the gate, it needs another round.
func (c sharedChain) planAfterOthers(want []string) []edit {
	var gated, plain []edit
	for _, e := range c.plan(want, c.drops(), c.afterOthers()) {
		if e.position > atEnd {
			e.target = gate
		}
		if e.target == gate {
			gated = append(gated, e)
		} else {
			plain = append(plain, e)
		}
	}
	if len(gated) > 0 && gated[0].position != remove {
		return append([]edit{{c.program, gate, "", "", empty}}, gated...)
	}
	if rules, used := c.below[gate]; used && len(rules) == 0 {
		gated = append(gated, edit{c.program, gate, "", "ACCEPT", atEnd})
	}
	return append(gated, plain...)
}
