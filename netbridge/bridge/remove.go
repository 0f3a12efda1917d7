package bridge

import (
	"fmt"

	"github.com/vishvananda/netlink"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay/routes"
)

// Remove deletes the bridge, and reports whether it existed. It fails if pods are attached.
func Remove(name string) (bool, error) {
	link, err := netlink.LinkByName(name)
	switch {
	case routes.DeviceNotFound(err):
		return false, nil
	case err != nil:
		return false, fmt.Errorf("find bridge %s: %w", name, err)
	case link.Type() != "bridge":
		return false, fmt.Errorf("device %s is a %s of another program, not deleting it", name, link.Type())
	}
	links, err := netlink.LinkList()
	if err != nil {
		return false, fmt.Errorf("list devices: %w", err)
	}
	pods := 0
	for _, l := range links {
		if l.Attrs().MasterIndex == link.Attrs().Index {
			pods++
		}
	}
	if pods > 0 {
		return false, fmt.Errorf("bridge %s still has %d pods: drain the client first (nomad node drain -enable -self)",
			name, pods)
	}
	if err := netlink.LinkDel(link); err != nil {
		return false, fmt.Errorf("delete bridge %s: %w", name, err)
	}
	return true, nil
}
