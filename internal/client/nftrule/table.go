package nftrule

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"
)

// Table is the whole content of an nftables table.
type Table struct {
	Family nftables.TableFamily
	Name   string
	Sets   []Set
	Chains []Chain
}

// Set is a named set of a [Table].
type Set struct {
	nftables.Set
	Elements []nftables.SetElement
}

// Chain is a chain of a [Table]. Without a Hook, packets get there only through [Jump] and [Goto].
type Chain struct {
	Name     string
	Type     nftables.ChainType
	Hook     *nftables.ChainHook
	Priority *nftables.ChainPriority
	// Policy is for the packets that no rule decides. The default accepts them.
	Policy *nftables.ChainPolicy
	Rules  []Rule
}

// Write creates or replaces the table in one transaction. Connections keep their state and their NAT.
func (t Table) Write() error {
	err := Commit(func(c *nftables.Conn) (err error) {
		table := &nftables.Table{Family: t.Family, Name: t.Name}
		c.DelTable(c.AddTable(table)) // deleting a missing table would fail
		c.AddTable(table)
		for _, s := range t.Sets {
			s.Table = table
			err = errors.Join(err, AddSet(c, &s.Set, s.Elements))
		}
		for _, ch := range t.Chains {
			c.AddChain(&nftables.Chain{
				Table: table, Name: ch.Name, Type: ch.Type, Hooknum: ch.Hook, Priority: ch.Priority, Policy: ch.Policy,
			})
		}
		for _, ch := range t.Chains {
			for _, r := range ch.Rules {
				c.AddRule(&nftables.Rule{Table: table, Chain: &nftables.Chain{Name: ch.Name}, Exprs: r})
			}
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("write nftables table %s: %w", t.Name, err)
	}
	return nil
}

// Delete deletes the table, and reports whether it existed.
func (t Table) Delete() (bool, error) {
	err := Commit(func(c *nftables.Conn) error {
		c.DelTable(&nftables.Table{Family: t.Family, Name: t.Name})
		return nil
	})
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return false, fmt.Errorf("delete nftables table %s: %w", t.Name, err)
	}
	return err == nil, nil
}

// Ranges returns a constant set of IPv4 ranges. They may overlap. Other ranges are left out, as they match no packet.
func Ranges(name string, ranges ...netip.Prefix) Set {
	var bounds []uint64 // of each interval, the first address and the one after the last
	for _, p := range slices.SortedFunc(slices.Values(ranges), netip.Prefix.Compare) {
		if !p.IsValid() || !p.Addr().Is4() {
			continue
		}
		first := uint64(binary.BigEndian.Uint32(p.Masked().Addr().AsSlice()))
		end := first + 1<<(32-p.Bits())
		if last := len(bounds) - 1; last > 0 && first <= bounds[last] {
			bounds[last] = max(bounds[last], end)
		} else {
			bounds = append(bounds, first, end)
		}
	}
	s := Set{Set: nftables.Set{Name: name, KeyType: nftables.TypeIPAddr, Constant: true, Interval: true}}
	for i, b := range bounds {
		if b <= math.MaxUint32 { // an interval up to the highest address has no end
			key := binary.BigEndian.AppendUint32(nil, uint32(b))
			s.Elements = append(s.Elements, nftables.SetElement{Key: key, IntervalEnd: i%2 == 1})
		}
	}
	return s
}
