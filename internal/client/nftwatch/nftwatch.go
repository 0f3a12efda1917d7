// Package nftwatch reports writes to nftables. It sees those of iptables-nft, but not those of iptables-legacy.
package nftwatch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"

	"github.com/hashicorp/go-hclog"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Tables calls changed when any program, including this one, may have written to a table with one of the names. Without
// names, all tables count. It returns after it has subscribed, and continues until ctx ends or the socket fails. So the
// caller also needs a periodic check.
func Tables(ctx context.Context, log hclog.Logger, changed func(what string), names ...string) error {
	s, err := nl.Subscribe(unix.NETLINK_NETFILTER, unix.NFNLGRP_NFTABLES)
	if err != nil {
		return fmt.Errorf("subscribe to nftables events: %w", err)
	}
	fd := int32(s.GetFd())
	context.AfterFunc(ctx, s.Close)
	counts := func(m syscall.NetlinkMessage) bool { return len(names) == 0 || slices.Contains(names, tableOf(m)) }
	go func() {
		// The kernel reports an overflow once, and then drops events until the socket is empty.
		for dropping := false; ; {
			switch events, _, err := s.Receive(); {
			case ctx.Err() != nil:
				return
			case errors.Is(err, unix.ENOBUFS) || err == nil && dropping:
				waiting, _ := unix.Poll([]unix.PollFd{{Fd: fd, Events: unix.POLLIN}}, 0) // -1 after an error
				dropping = waiting != 0
				changed("events of nftables were lost")
			case err != nil:
				log.Warn("watching nftables failed, continuing with periodic checks", "error", err)
				return
			case slices.ContainsFunc(events, counts):
				changed("nftables rules were written")
			}
		}
	}()
	return nil
}

// tableOf returns "" for the event that ends a transaction. All others have their table in an attribute with the same
// number (linux/netfilter/nf_tables.h).
func tableOf(m syscall.NetlinkMessage) string {
	if uint8(m.Header.Type) == unix.NFT_MSG_NEWGEN || len(m.Data) < nl.SizeofNfgenmsg {
		return ""
	}
	attributes, _ := nl.ParseRouteAttr(m.Data[nl.SizeofNfgenmsg:]) // the kernel has written them
	for _, a := range attributes {
		if a.Attr.Type == unix.NFTA_TABLE_NAME {
			return unix.ByteSliceToString(a.Value)
		}
	}
	return ""
}
