package nomadwatch

import (
	"cmp"
	"slices"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
)

// Doubt is why the results of an instance's own checks are not all known.
type Doubt int

// The values of [Doubt]. An instance with several has the last.
const (
	NoDoubt Doubt = iota
	// NotRun means that Nomad reports a check only for another service. It does not count.
	NotRun
	// Mixed means that a result can also be that of another block. It counts for both.
	Mixed
	// NoResult means that a check has no result, or the registration no block. The instance is not [Healthy].
	NoResult
)

// verdict is what the checks say about a registration.
type verdict struct {
	health Health
	doubt  Doubt
}

func (v *verdict) worsen(h Health, d Doubt) { v.health, v.doubt = max(v.health, h), max(v.doubt, d) }

// check is a check that a block declares.
type check struct {
	block *block
	index int
}

// match is a result, with the checks that it can belong to.
type match struct {
	result
	checks []check
}

// join gives each registration of one service in one allocation the results of its own checks. It returns the verdicts
// by the IDs of the registrations.
func join(registrations []*api.ServiceRegistration, blocks []*block, results []result) map[string]verdict {
	sources, registered := map[string][]*block{}, map[*block]bool{}
	for _, reg := range registrations {
		sources[reg.ID] = blocksOf(reg, blocks)
		for _, b := range sources[reg.ID] {
			registered[b] = true
		}
	}
	matches := map[check][]match{}
	for _, r := range results {
		if canBecome(r.service, registrations[0].ServiceName) {
			owners := checksOf(r, registrations[0].AllocID, blocks)
			owners = slices.DeleteFunc(owners, func(c check) bool { return !registered[c.block] })
			for _, c := range owners {
				matches[c] = append(matches[c], match{r, owners})
			}
		}
	}
	verdicts := map[string]verdict{}
	for id, blocks := range sources {
		var v verdict
		if len(blocks) == 0 {
			v.worsen(Unknown, NoResult)
		}
		for _, b := range blocks {
			for i := range b.Checks {
				v.worsen(check{b, i}.judge(matches[check{b, i}], results))
				if len(blocks) > 1 {
					v.worsen(Healthy, Mixed)
				}
			}
		}
		verdicts[id] = v
	}
	return verdicts
}

// checksOf returns the checks that a result can belong to. A result has no port. Its names still have the variables of
// a task, and all variables after an update in place. Its ID tells checks with one name apart, such as the default.
func checksOf(r result, allocation string, blocks []*block) (checks []check) {
	for _, b := range blocks {
		for i, c := range b.Checks {
			if b.TaskName == r.task && canBecome(b.Name, r.service) && canBecome(c.Name, r.check) {
				checks = append(checks, check{b, i})
			}
		}
	}
	return prefer(checks, func(c check) bool {
		settings := c.block.Checks[c.index]
		settings.Name = r.check
		return assume.CheckID(allocation, c.block.group, settings) == r.id
	})
}

// judge returns what its matches say about a check. all has the results of the whole allocation.
func (c check) judge(matches []match, all []result) (Health, Doubt) {
	if len(matches) == 0 {
		// Nomad runs equal checks only once, and keeps the old name of a renamed service. Waiting would never end.
		if slices.ContainsFunc(all, func(r result) bool { return canBecome(c.block.Checks[c.index].Name, r.check) }) {
			return Healthy, NotRun
		}
		return Unknown, NoResult
	}
	var v verdict
	rivals := map[check]bool{}
	for _, m := range matches {
		for _, rival := range m.checks {
			if rivals[rival] = true; rival.block != c.block {
				v.worsen(Healthy, Mixed)
			}
		}
	}
	// After an update in place and a restart, a client also reports the last result of a check's earlier form, forever.
	slices.SortFunc(matches, func(a, b match) int { return cmp.Or(cmp.Compare(b.time, a.time), int(b.health-a.health)) })
	for _, m := range matches[:min(len(matches), len(rivals))] {
		v.worsen(m.health, NoDoubt)
	}
	return v.health, v.doubt
}
