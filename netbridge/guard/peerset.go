package guard

import (
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/google/nftables"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/nftrule"
)

// peerSet is the nftables set of the addresses that may send overlay packets.
const peerSet = "peers"

// nftSet describes the peer set. Guard changes single elements, because speed matters: peers change often, and the
// rules drop a new peer's packets until it is in the set.
func nftSet() *nftables.Set {
	return &nftables.Set{
		Name: peerSet, KeyType: nftables.TypeIPAddr,
		Table: &nftables.Table{Name: Table, Family: nftables.TableFamilyIPv4},
	}
}

// listPeerSet returns the elements of the peer set.
func listPeerSet() (map[netip.Addr]bool, error) {
	// After a large change, the kernel resizes the set in the background. A list from that time repeats some elements
	// in the place of others.
	for attempt := 1; ; attempt++ {
		elements, err := new(nftables.Conn).GetSetElements(nftSet())
		if err != nil {
			return nil, fmt.Errorf("list set %s of table %s: %w", peerSet, Table, err)
		}
		out := map[netip.Addr]bool{}
		for _, e := range elements {
			if a, ok := netip.AddrFromSlice(e.Key); ok {
				out[a] = true
			}
		}
		if len(out) == len(elements) || attempt == 10 {
			return out, nil
		}
		time.Sleep(time.Duration(attempt) * 10 * time.Millisecond)
	}
}

// updatePeerSet updates the nftables set of peer addresses in one transaction. The parameters are the current and
// the desired addresses. It returns the number of changed elements.
func updatePeerSet(have, want map[netip.Addr]bool) (int, error) {
	add, remove := difference(want, have), difference(have, want)
	if len(add)+len(remove) == 0 {
		return 0, nil
	}
	err := nftrule.Commit(func(c *nftables.Conn) error {
		return errors.Join(nftrule.AddElements(c, nftSet(), add), nftrule.DeleteElements(c, nftSet(), remove))
	})
	if err != nil {
		return 0, fmt.Errorf("update set %s of table %s: %w", peerSet, Table, err)
	}
	return len(add) + len(remove), nil
}

// difference returns the elements of a that are not in b.
func difference(a, b map[netip.Addr]bool) (out []nftables.SetElement) {
	for e := range a {
		if !b[e] {
			out = append(out, nftables.SetElement{Key: e.AsSlice()})
		}
	}
	return out
}
