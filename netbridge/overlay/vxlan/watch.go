package vxlan

import (
	"context"
	"fmt"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay/routes"
)

// Watch implements [overlay.Backend]. It reports a removed or changed device, and removed
// routes, neighbours and forwarding entries.
func (b *Backend) Watch(ctx context.Context, changed func(string)) error {
	differs := func(a *netlink.LinkAttrs) bool {
		return a.MTU != b.mtu || a.HardwareAddr.String() != b.cfg.MAC.String()
	}
	return routes.Watch(ctx, b.log, changed,
		routes.DeviceEvents(b.cfg.Name, differs), routes.RouteEvents, b.neighbourEvents)
}

// neighbourEvents is a [routes.Source] that reports removed neighbours and forwarding entries.
func (b *Backend) neighbourEvents(done <-chan struct{}, changed func(string)) (func(), error) {
	neighs := make(chan netlink.NeighUpdate)
	options := netlink.NeighSubscribeOptions{ReceiveBufferSize: routes.ReceiveBufferSize}
	if err := netlink.NeighSubscribeWithOptions(neighs, done, options); err != nil {
		return nil, fmt.Errorf("subscribe to neighbour events: %w", err)
	}
	return func() {
		for u := range neighs {
			// NUD_FAILED counts as a removal, because the kernel reports this state before it deletes a neighbour.
			if (u.Type == unix.RTM_DELNEIGH || u.State&netlink.NUD_FAILED != 0) && b.isOwnDevice(u.LinkIndex) {
				changed("a neighbour or forwarding entry was removed")
			}
		}
	}, nil
}

// isOwnDevice reports whether the interface index belongs to the overlay device. If the lookup fails, it returns true,
// because the overlay device may just have been deleted.
func (b *Backend) isOwnDevice(index int) bool {
	l, err := netlink.LinkByIndex(index)
	return err != nil || l.Attrs().Name == b.cfg.Name
}
