package overlay

import (
	"errors"
	"fmt"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Protocol is the routing protocol number that marks the routes of netbridge. Programs can use any number above 4
// (rtnetlink(7)).
const Protocol = 76

// deviceTypes are the types of devices that backends use.
var deviceTypes = []string{"vxlan", "wireguard", "tuntap"}

// Remove removes the overlay device and all routes of netbridge, for all backends. It
// returns a description of what it removed.
func Remove(device string) ([]string, error) {
	var removed []string
	var errs []error
	link, err := netlink.LinkByName(device)
	var notFound netlink.LinkNotFoundError
	switch {
	case errors.As(err, &notFound):
	case err != nil:
		errs = append(errs, fmt.Errorf("find device %s: %w", device, err))
	case !slices.Contains(deviceTypes, link.Type()):
		errs = append(errs, fmt.Errorf("device %s is a %s of another program, not removed", device, link.Type()))
	default:
		if err := netlink.LinkDel(link); err != nil {
			errs = append(errs, fmt.Errorf("remove device %s: %w", device, err))
			break
		}
		removed = append(removed, "device "+device)
	}
	// The kernel has deleted the routes of the device. Routes of the type "unreachable" have no device, so delete them
	// here.
	filter := &netlink.Route{Table: unix.RT_TABLE_MAIN, Protocol: Protocol}
	routes, err := netlink.RouteListFiltered(netlink.FAMILY_V4, filter, netlink.RT_FILTER_TABLE|netlink.RT_FILTER_PROTOCOL)
	if err != nil {
		errs = append(errs, fmt.Errorf("list routes: %w", err))
	}
	for _, r := range routes {
		if err := netlink.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
			errs = append(errs, fmt.Errorf("remove route %s: %w", r.Dst, err))
			continue
		}
		removed = append(removed, "route "+r.Dst.String())
	}
	n, err := EnsureRules(nil)
	if n > 0 {
		removed = append(removed, fmt.Sprintf("%d routing rules", n))
	}
	return removed, errors.Join(append(errs, err)...)
}
