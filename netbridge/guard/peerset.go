package guard

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"
)

const (
	// peerSet is the nftables set of the addresses that may send overlay packets.
	peerSet = "peers"
	// elementsPerMessage is the maximum number of set elements in one netlink message. The elements must fit into one
	// netlink attribute, which is limited to 64 KiB (struct nlattr, linux/netlink.h).
	elementsPerMessage = 500
)

// nftSet describes the peer set for the netlink library. Guard updates the set by netlink, which is faster than the
// program nft. Speed matters: peers change often, and the rules drop a new peer's packets until it is in the set.
func nftSet() *nftables.Set {
	return &nftables.Set{
		Name: peerSet, KeyType: nftables.TypeIPAddr,
		Table: &nftables.Table{Name: Table, Family: nftables.TableFamilyIPv4},
	}
}

// listPeerSet returns the elements of the peer set, or none if the set does not exist.
func listPeerSet() (map[netip.Addr]bool, error) {
	c, err := nftables.New()
	if err != nil {
		return nil, fmt.Errorf("connect to nftables: %w", err)
	}
	elements, err := c.GetSetElements(nftSet())
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return nil, fmt.Errorf("list set %s of table %s: %w", peerSet, Table, err)
	}
	out := map[netip.Addr]bool{}
	for _, e := range elements {
		if a, ok := netip.AddrFromSlice(e.Key); ok {
			out[a] = true
		}
	}
	return out, nil
}

// updatePeerSet updates the nftables set of peer addresses in one transaction. The parameters are the current and
// the desired addresses. It returns the number of changed elements.
func updatePeerSet(have, want map[netip.Addr]bool) (int, error) {
	add, remove := difference(want, have), difference(have, want)
	if len(add)+len(remove) == 0 {
		return 0, nil
	}
	c, err := nftables.New()
	if err != nil {
		return 0, fmt.Errorf("connect to nftables: %w", err)
	}
	for part := range slices.Chunk(add, elementsPerMessage) {
		err = errors.Join(err, c.SetAddElements(nftSet(), part))
	}
	for part := range slices.Chunk(remove, elementsPerMessage) {
		err = errors.Join(err, c.SetDeleteElements(nftSet(), part))
	}
	if err == nil {
		err = c.Flush()
	}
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
