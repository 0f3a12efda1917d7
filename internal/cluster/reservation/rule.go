package reservation

import (
	"cmp"
	"fmt"
	"slices"
)

// Verdict reports whether and where a pod may run.
type Verdict struct {
	// Wait is true if the pod may not run now.
	Wait bool
	// Client is the only client on which it may run, or empty.
	Client string
	// Reason says why the pod must wait, or why it must join Other.
	Reason string
	// Other is the pod that Reason is about, if any.
	Other Holder
	// Rule is that of the Reason, if Other is in the way.
	Rule Rule
}

// Rule says why a volume is not for all pods. It completes "the claim is".
type Rule string

// The values of Rule.
const (
	RuleVM        Rule = "a VM's disk"
	RuleOnePod    Rule = "ReadWriteOncePod"
	RuleOneClient Rule = "ReadWriteOnce"
	RuleOneKernel Rule = "for one writer"
)

// judge applies the rules to a pod and the other holders.
func judge(h Holder, others []Holder) Verdict {
	v := Verdict{Client: h.Client}
	for _, u := range h.Uses {
		if v.Client = cmp.Or(v.Client, u.Client); u.Client != "" && u.Client != v.Client {
			return Verdict{Wait: true, Reason: fmt.Sprintf("claim %s/%s is on another Nomad client", h.Namespace, u.Claim)}
		}
	}
	for _, other := range others {
		if mayCollide(h, other) {
			return Verdict{Wait: true, Other: other, Reason: "the VM's claims may be in use by deleted " + nameFor(h, other)}
		}
		for _, u := range h.Uses {
			scope, rule := between(h, u, other)
			if scope == Anybody {
				continue
			}
			reason := fmt.Sprintf("claim %s/%s is %s and in use by %s", h.Namespace, u.Claim, rule, nameFor(h, other))
			if u.Kind == Address {
				reason = u.Volume + " is still in use by " + nameFor(h, other)
			} else if rule == RuleOnePod { // upstream's storage suite looks for the kubelet's words
				reason = "volume uses the ReadWriteOncePod access mode and is already in use by another pod: " + reason
			}
			switch {
			case scope == OnePod || other.Client == "" || v.Client != "" && v.Client != other.Client:
				return Verdict{Wait: true, Other: other, Reason: reason, Rule: rule}
			case v.Client == "":
				v = Verdict{Client: other.Client, Other: other, Reason: reason}
			}
		}
	}
	return v
}

// between returns the strictest rule between one use of h and another pod. An unknown scope counts as OnePod.
func between(h Holder, u Use, other Holder) (scope Scope, rule Rule) {
	scope = Anybody
	for _, o := range other.Uses {
		switch {
		case !sameVolume(h, u, other, o):
		case (h.VM || other.VM) && !(u.ReadOnly && o.ReadOnly):
			return OnePod, RuleVM
		case u.Scope == OnePod || o.Scope != Anybody && o.Scope != OneClient:
			return OnePod, RuleOnePod
		case (other.Foreign.Cluster != "" || other.abandoned) && !u.ReadOnly && !o.ReadOnly &&
			(u.Kind == Local || u.Scope == OneClient):
			return OnePod, RuleOneClient
		case u.Scope == OneClient || o.Scope == OneClient:
			scope, rule = OneClient, RuleOneClient
		}
	}
	if lacksLocks(h, u, other) {
		return OnePod, RuleOneKernel
	}
	return scope, rule
}

// sameVolume reports whether two uses reach the same data. A claim from a backup has a new UID, so a volume on a client
// is also recognized by its handle, or else by the name of its claim.
func sameVolume(h Holder, u Use, other Holder, o Use) bool {
	sameClaim := u.Claim != "" && u.Claim == o.Claim && h.Namespace == other.Namespace
	switch {
	case u.Volume == o.Volume:
		return u.LAN == o.LAN || u.LAN == "" || o.LAN == ""
	case u.Kind != o.Kind || u.Client != o.Client || u.Handle == "":
		return false
	case o.Handle == "":
		return sameClaim
	}
	// The host volumes of two claims can have one name, and be on different clients.
	return u.Handle == o.Handle && (u.Kind == Local || sameClaim)
}

// mayCollide reports whether a VM needs a volume that an incomplete holder may have.
func mayCollide(h, other Holder) bool {
	return h.VM && other.Incomplete && other.Namespace == h.Namespace && slices.ContainsFunc(h.Uses, func(u Use) bool {
		return u.Kind == Host || u.Kind == Local && u.Client == other.Client
	})
}

// concerns reports whether [judge] needs the other holder.
func concerns(h, other Holder) bool {
	return (other.UID != h.UID || other.Foreign.Cluster != "") && (mayCollide(h, other) || slices.ContainsFunc(h.Uses, func(u Use) bool {
		scope, _ := between(h, u, other)
		return scope != Anybody
	}))
}

// nameFor names the other pod, as far as the users of h's namespace may know it.
func nameFor(h, other Holder) string {
	name := "pod " + other.Pod().String()
	if other.Namespace != h.Namespace {
		name = "a pod of another namespace (UID " + string(other.UID) + ")"
	}
	if other.Foreign.Cluster != "" {
		name += " of cluster " + other.Foreign.Cluster
	}
	return name
}
