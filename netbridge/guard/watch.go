package guard

import (
	"context"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/nftwatch"
)

// Watch calls changed whenever any program, including this one, writes nftables rules. It returns after it has
// subscribed, and continues in the background until ctx ends. It sees changes by iptables-nft, but not by
// iptables-legacy.
func (g *Guard) Watch(ctx context.Context, changed func(what string)) error {
	return nftwatch.Tables(ctx, g.log, changed)
}
