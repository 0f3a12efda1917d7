package policytable

import (
	"cmp"
	"maps"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/userdata"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/nftrule"
)

// transaction collects changes, and notes their result in have.
type transaction struct {
	table *nftables.Table
	have  contents
	steps []func(*nftables.Conn) error
	// size is the number of rules and elements.
	size int
}

func (t *transaction) do(step func(*nftables.Conn)) {
	t.steps = append(t.steps, func(c *nftables.Conn) error { step(c); return nil })
}

// commit applies the changes so far. After an error, have is wrong.
func (t *transaction) commit() error {
	steps := t.steps
	if t.steps, t.size = nil, 0; len(steps) == 0 {
		return nil
	}
	return describe("write", nftrule.Commit(func(c *nftables.Conn) (err error) {
		c.AddTable(t.table)
		for _, step := range steps {
			err = cmp.Or(err, step(c))
		}
		return err
	}))
}

func (t *transaction) chain(name string) *nftables.Chain {
	c := &nftables.Chain{Table: t.table, Name: name, Hooknum: hooks[name].at}
	if c.Hooknum != nil {
		c.Type, c.Priority = nftables.ChainTypeFilter, new(hooks[name].priority)
	}
	return c
}

// addChain creates a chain without rules, unless it exists.
func (t *transaction) addChain(name string) {
	if _, exists := t.have.chains[name]; !exists {
		t.do(func(c *nftables.Conn) { c.AddChain(t.chain(name)) })
		t.have.chains[name] = chainState{}
	}
}

func (t *transaction) fillChain(name string, rules []nftrule.Rule, comment string) {
	t.do(func(c *nftables.Conn) {
		c.FlushChain(t.chain(name))
		for i, exprs := range rules {
			rule := &nftables.Rule{Table: t.table, Chain: t.chain(name), Exprs: exprs}
			if i == len(rules)-1 {
				rule.UserData = userdata.AppendString(nil, userdata.TypeComment, comment)
			}
			c.AddRule(rule)
		}
	})
	t.have.chains[name] = chainState{len(rules), comment}
	t.size += len(rules)
}

// writeSet creates a set, or changes the elements that differ.
func (t *transaction) writeSet(name SetName, want Set) {
	have, exists := t.have.sets[name]
	if t.have.sets[name] = want; exists && have.equal(want) {
		return
	}
	set := name.in(t.table)
	if !exists {
		t.steps = append(t.steps, func(c *nftables.Conn) error { return nftrule.AddSet(c, set, nil) })
	} else if set.Interval {
		t.do(func(c *nftables.Conn) { c.FlushSet(set) }) // the bounds of an interval cannot change one by one
		have = Set{}
	}
	change := func(how func(*nftables.Conn, *nftables.Set, []nftables.SetElement) error, keys []Key, to map[Key]string) {
		t.size += len(keys)
		for part := range slices.Chunk(keys, 1024) {
			t.steps = append(t.steps, func(c *nftables.Conn) error {
				elements := make([]nftables.SetElement, len(part))
				for i, key := range part {
					elements[i] = name.kind().encode(key, to[key])
				}
				return how(c, set, elements)
			})
		}
	}
	gone := have.without(want)
	if _, shared := gateSets[name]; shared {
		change(nftrule.AddElements, gone, nil) // the deletion would fail if another program has been faster
	}
	change(nftrule.DeleteElements, gone, nil)
	change(nftrule.AddElements, want.without(have), want.Chains)
}

func (t *transaction) deleteSet(name SetName) {
	set := name.in(t.table)
	if set.IsMap {
		t.do(func(c *nftables.Conn) { c.FlushSet(set) }) // older kernels release the chains of a deleted map only later
	}
	t.do(func(c *nftables.Conn) { c.DelSet(set) })
	delete(t.have.sets, name)
}

func (s Set) equal(o Set) bool { return slices.Equal(s.Keys, o.Keys) && maps.Equal(s.Chains, o.Chains) }

// without returns the keys that o lacks, or has with another value.
func (s Set) without(o Set) (keys []Key) {
	for _, key := range s.Keys {
		if _, found := slices.BinarySearch(o.Keys, key); !found || s.Chains[key] != o.Chains[key] {
			keys = append(keys, key)
		}
	}
	return keys
}

// writeChains fills the chains that differ.
func (t *transaction) writeChains(chains map[string][]nftrule.Rule, comment string) {
	for name := range chains {
		t.addChain(name)
	}
	for name, rules := range chains {
		if t.have.chains[name] != (chainState{len(rules), comment}) {
			t.fillChain(name, rules, comment)
		}
	}
}
