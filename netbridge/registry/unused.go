package registry

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/netstore"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

// pickUnused returns the node's record, and the operations that claim its new addresses. If [Request.UsedBy] names
// another node for an address, it notes that in blocks or hosts, and picks again. If UsedBy fails, the node gets no new
// address, and keeps those that it has.
//
// The operations in outdated release the claims that a restore has brought back, and that the record lacks.
func (r *Registry) pickUnused(ctx context.Context, q Request, blocks map[netip.Prefix]owner,
	hosts map[netip.Addr]owner) (node fabric.Node, ops, outdated []netstore.Op, err error) {
	node = fabric.Node{
		Version: fabric.Version, CIDRs: slices.Clone(q.PodCIDRs), Endpoint: q.Endpoint, MTU: q.MTU, WG: q.WG,
		Site: q.Site, RoutesVMs: true,
	}
	released := owner{Node: q.ID, State: Released, Since: time.Now().UTC().Truncate(time.Second)}
	var unanswered error
	for again := true; again; {
		var blockOps, hostOps []netstore.Op
		if q.ID.Kind() == fabric.KindNomad {
			node.CIDRs, blockOps, err = r.pickBlocks(q, blocks)
		}
		if err == nil {
			node.Host, hostOps, err = r.pickHost(q, hosts)
		}
		if err != nil {
			return node, nil, nil, &permanentError{cmp.Or(unanswered, err)}
		}
		ops, again = append(blockOps, hostOps...), false
		if q.UsedBy == nil {
			return node, ops, nil, nil
		}
		for _, p := range unconfirmed(q, node, len(hostOps) > 0) {
			var user fabric.ID
			if unanswered == nil {
				if user, err = q.UsedBy(ctx, p); err != nil {
					unanswered, err = fmt.Errorf("check that no other machine uses %s: %w", p, err), nil
				}
			}
			claimed := blocks[p].Node == q.ID && blocks[p].State == Active
			switch {
			case unanswered != nil && p.IsSingleIP():
				return node, nil, nil, &permanentError{unanswered}
			case unanswered != nil && !claimed:
				q.Blocks, again = 0, true
			case user == "" || user == q.ID:
			case p.IsSingleIP():
				hosts[p.Addr()], again = owner{Node: user}, true
			default:
				if claimed {
					outdated = append(outdated, setOwner(blockKey(p), released, blocks[p].version))
				}
				blocks[p], again = owner{Node: user, State: Active}, true
			}
		}
	}
	for a, o := range hosts {
		if o.Node == q.ID && o.State != Released && a != node.Host {
			outdated = append(outdated, setOwner(hostKey(a), released, o.version))
		}
	}
	return node, ops, outdated, nil
}

// unconfirmed returns the addresses of a record for which the node has only the word of the store.
func unconfirmed(q Request, node fabric.Node, claimsHost bool) (all []netip.Prefix) {
	for _, p := range node.CIDRs {
		if q.ID.Kind() == fabric.KindNomad && !slices.Contains(q.Held, p) && !slices.Contains(q.Last, p) {
			all = append(all, p)
		}
	}
	if claimsHost && node.Host != q.HeldHost {
		all = append(all, netip.PrefixFrom(node.Host, node.Host.BitLen()))
	}
	return all
}
