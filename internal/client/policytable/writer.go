package policytable

import (
	"maps"
	"slices"
	"time"

	"github.com/google/nftables"
)

// batchSize is the number of rules and elements after which [Writer.Prepare] begins another transaction.
const batchSize = 2000

// Writer changes what differs in the table. For each change, call Read, Prepare, Switch and Sweep. After an error,
// begin again.
type Writer struct {
	Bridge string

	have contents
	// trustedUntil is the time of the next read of the whole table.
	trustedUntil time.Time
}

// Read returns the gate, or nil if the table is missing or damaged.
//
// The program can be large. So Read compares it with the kernel only if the way to it has changed, and otherwise for
// a hundredth of the time, or every 30 seconds.
func (w *Writer) Read() (Gate, error) {
	fixed, err := readFixed()
	if err != nil {
		return nil, err
	}
	trusted := time.Now().Before(w.trustedUntil) && fixed.handle == w.have.handle
	for name := range fixedChains("") {
		trusted = trusted && fixed.chains[name] == w.have.chains[name]
	}
	for _, name := range []SetName{Ingress.pods(), Egress.pods()} {
		trusted = trusted && fixed.sets[name].equal(w.have.sets[name])
	}
	if trusted {
		maps.Copy(w.have.sets, fixed.sets)
		return w.have.gate(), nil
	}
	began := time.Now()
	w.trustedUntil = began
	if w.have, err = readAll(); err == nil {
		w.have.handle, w.trustedUntil = fixed.handle, began.Add(min(100*time.Since(began), 30*time.Second))
	}
	return w.have.gate(), err
}

func (w *Writer) begin() *transaction { return &transaction{table: table, have: w.have} }

func (w *Writer) commit(t *transaction) error {
	err := t.commit()
	if err != nil {
		w.trustedUntil = time.Time{}
	}
	return err
}

// Prepare adds the sets and chains that the kernel lacks. No packet gets to them yet.
func (w *Writer) Prepare(p Program) (err error) {
	t := w.begin()
	w.addMissing(t, p, func() {
		if t.size > batchSize && err == nil {
			err = w.commit(t)
		}
	})
	if err != nil {
		return err
	}
	return w.commit(t)
}

// addMissing calls pace wherever a transaction may end.
func (w *Writer) addMissing(t *transaction, p Program, pace func()) {
	for name := range p.Chains {
		t.addChain(name)
	}
	for name, set := range p.Sets {
		if _, exists := w.have.sets[name]; !exists {
			t.writeSet(name, set)
			pace()
		}
	}
	for name, chain := range p.Chains {
		if w.have.chains[name] != (chainState{len(chain.Rules) + 1, comment(w.Bridge)}) {
			t.fillChain(name, chain.rules(), comment(w.Bridge))
			pace()
		}
	}
}

// Switch puts a prepared program and a gate into effect, in one transaction.
func (w *Writer) Switch(p Program, gate Gate) error {
	t := w.begin()
	if w.have.described {
		t.do(func(c *nftables.Conn) { c.FlushTable(table) })
		for name := range w.have.chains {
			w.have.chains[name] = chainState{}
		}
		for name := range w.have.sets {
			t.deleteSet(name)
		}
		w.addMissing(t, p, func() {})
		w.have.described = false
	}
	for _, sets := range []map[SetName]Set{p.Sets, fixedSets(gate, p.Pods)} {
		for name, set := range sets {
			t.writeSet(name, set)
		}
	}
	t.writeChains(fixedChains(w.Bridge), comment(w.Bridge))
	return w.commit(t)
}

// SwitchGate is Switch for an agent that does not know the policies yet. The kernel keeps its program, but an address
// that was isolated is no peer in it: that was its previous owner.
func (w *Writer) SwitchGate(gate Gate) error {
	t, before, fixed := w.begin(), w.have.gate(), fixedSets(gate, nil)
	admitted := func(k Key) bool { return (gate[k.address()]&^before[k.address()])&(Open|Checked) != 0 }
	for name, set := range w.have.sets {
		if kind := name.kind(); (kind == Peers || kind == Endpoints) && slices.ContainsFunc(set.Keys, admitted) {
			t.writeSet(name, Set{Keys: slices.DeleteFunc(slices.Clone(set.Keys), admitted)})
		}
	}
	for name := range gateSets {
		t.writeSet(name, fixed[name])
	}
	return w.commit(t)
}

// Sweep deletes the sets and chains that the program does not have.
func (w *Writer) Sweep(p Program) error {
	t, chains, sets := w.begin(), fixedChains(""), fixedSets(nil, nil)
	var unused []*nftables.Chain
	for name := range w.have.chains {
		if _, used := p.Chains[name]; !used && chains[name] == nil {
			unused = append(unused, t.chain(name))
			t.do(func(c *nftables.Conn) { c.FlushChain(t.chain(name)) })
			delete(w.have.chains, name)
		}
	}
	for name := range w.have.sets {
		_, fixed := sets[name]
		if _, used := p.Sets[name]; !used && !fixed {
			t.deleteSet(name)
		}
	}
	for _, chain := range unused {
		t.do(func(c *nftables.Conn) { c.DelChain(chain) })
	}
	return w.commit(t)
}
