package guard

import (
	"context"
	"errors"
	"fmt"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Watch calls changed whenever any program, including this one, writes nftables rules. It returns after it has
// subscribed, and continues in the background until ctx ends. It sees changes by iptables-nft, but not by
// iptables-legacy.
func (g *Guard) Watch(ctx context.Context, changed func(what string)) error {
	s, err := nl.Subscribe(unix.NETLINK_NETFILTER, unix.NFNLGRP_NFTABLES)
	if err != nil {
		return fmt.Errorf("subscribe to nftables events: %w", err)
	}
	context.AfterFunc(ctx, s.Close)
	go func() {
		for ctx.Err() == nil {
			if _, _, err := s.Receive(); err != nil && ctx.Err() == nil && !errors.Is(err, unix.ENOBUFS) {
				// Stop watching. The agent's periodic check still finds changed rules.
				g.log.Warn("watching nftables failed, continuing with periodic checks", "error", err)
				return
			}
			changed("nftables rules were written")
		}
	}()
	return nil
}
