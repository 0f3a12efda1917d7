package vxlan

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/hashicorp/go-hclog"
	"github.com/vishvananda/netlink"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay/routes"
)

// Overhead is the number of bytes that VXLAN over IPv4 adds to a packet: outer IPv4 20,
// UDP 8, VXLAN 8, inner Ethernet 14.
const Overhead = 50

// Config has the settings of the device.
type Config struct {
	// Name of the device.
	Name string
	VNI  int
	// Port is the UDP port, the same on all machines.
	Port int
	// Endpoint is this machine's IP address outside the overlay. The other machines send encapsulated packets to it.
	// The overlay's MTU depends on the network interface with this address.
	Endpoint netip.Addr
	// Host is this machine's address in the overlay.
	Host netip.Addr
	// MTU is the MTU of the device, in bytes. With 0, it follows from the interface of Endpoint.
	MTU int
	MAC net.HardwareAddr
}

// Backend is an [overlay.Backend]. Only Watch and Drift are safe for concurrent use.
type Backend struct {
	cfg Config
	mtu int
	log hclog.Logger
}

var _ overlay.Backend = (*Backend)(nil)

// New returns the backend. It changes nothing on the machine. It fails if the machine does not have the IP address
// cfg.Endpoint.
func New(cfg Config, log hclog.Logger) (*Backend, error) {
	mtu, err := routes.UnderlayMTU(cfg.Endpoint)
	if err != nil {
		return nil, err
	}
	return &Backend{cfg: cfg, mtu: cmp.Or(cfg.MTU, mtu-Overhead), log: log}, nil
}

// Ensure implements [overlay.Backend].
func (b *Backend) Ensure(g overlay.Goal) (overlay.Changes, error) {
	var c overlay.Changes
	link, created, err := b.ensureDevice()
	c.Device = created
	if err != nil {
		return c, err
	}
	have, err := dump(link)
	if err != nil {
		return c, err
	}
	var errs []error
	for _, o := range plan(desired(g, b.mtu), have, g.Prune) {
		if err := apply(link, o, have); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", o, err))
			continue
		}
		if o.del {
			c.Removed++
		} else {
			c.Set++
		}
	}
	return c, errors.Join(errs...)
}

// Drift implements [overlay.Backend].
func (b *Backend) Drift(g overlay.Goal) ([]string, error) {
	link, err := netlink.LinkByName(b.cfg.Name)
	if routes.DeviceNotFound(err) {
		return []string{"create device " + b.cfg.Name}, nil
	}
	if err != nil {
		return nil, err
	}
	var out []string
	if reason := b.mismatch(link); reason != "" {
		out = append(out, "replace device: "+reason)
	}
	have, err := dump(link)
	if err != nil {
		return nil, err
	}
	for _, o := range plan(desired(g, b.mtu), have, g.Prune) {
		out = append(out, o.String())
	}
	return out, nil
}

// ensureDevice returns the device, and whether it was created. It keeps an existing device
// if possible, because packets are lost while it is replaced.
func (b *Backend) ensureDevice() (netlink.Link, bool, error) {
	link, err := netlink.LinkByName(b.cfg.Name)
	created := false
	switch {
	case err == nil:
		if reason := b.mismatch(link); reason != "" {
			if link.Type() != "vxlan" {
				return nil, false, fmt.Errorf("device %s is a %s of another program: remove or rename it", b.cfg.Name, link.Type())
			}
			b.log.Warn("replacing the overlay device, some packets will be lost", "device", b.cfg.Name, "reason", reason)
			if err := netlink.LinkDel(link); err != nil {
				return nil, false, fmt.Errorf("remove device %s: %w", b.cfg.Name, err)
			}
			link = nil
		}
	case routes.DeviceNotFound(err):
	default:
		return nil, false, fmt.Errorf("find device %s: %w", b.cfg.Name, err)
	}
	if link == nil || err != nil {
		if link, err = b.createDevice(); err != nil {
			return nil, false, err
		}
		created = true
	}
	return link, created, b.configureDevice(link)
}

func (b *Backend) createDevice() (netlink.Link, error) {
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.MTU, attrs.HardwareAddr = b.cfg.Name, b.mtu, b.cfg.MAC
	err := netlink.LinkAdd(&netlink.Vxlan{
		LinkAttrs: attrs, VxlanId: b.cfg.VNI, Port: b.cfg.Port, SrcAddr: b.cfg.Endpoint.AsSlice(),
	})
	if err != nil {
		return nil, fmt.Errorf("create VXLAN device %s with VNI %d and port %d (is the kernel module vxlan loaded?): %w",
			b.cfg.Name, b.cfg.VNI, b.cfg.Port, err)
	}
	return netlink.LinkByName(b.cfg.Name)
}

// mismatch returns the reason why the device must be replaced, or an empty string.
func (b *Backend) mismatch(link netlink.Link) string {
	v, ok := link.(*netlink.Vxlan)
	switch {
	case !ok:
		return "it is a " + link.Type()
	case v.VxlanId != b.cfg.VNI:
		return fmt.Sprintf("its VNI is %d, not %d", v.VxlanId, b.cfg.VNI)
	case v.Port != b.cfg.Port:
		return fmt.Sprintf("its port is %d, not %d", v.Port, b.cfg.Port)
	case !v.SrcAddr.Equal(b.cfg.Endpoint.AsSlice()):
		return fmt.Sprintf("it sends from %s, not %s", v.SrcAddr, b.cfg.Endpoint)
	case v.Learning:
		return "it learns addresses"
	case v.FlowBased:
		return "it is in external mode"
	}
	return ""
}

// configureDevice sets the MAC address, MTU and IP address, and enables the device. It is safe to call while the device
// carries traffic.
func (b *Backend) configureDevice(link netlink.Link) error {
	if a := link.Attrs(); !bytes.Equal(a.HardwareAddr, b.cfg.MAC) {
		if err := netlink.LinkSetHardwareAddr(link, b.cfg.MAC); err != nil {
			return fmt.Errorf("set the MAC address of %s to %s: %w", a.Name, b.cfg.MAC, err)
		}
	}
	return routes.Configure(link, b.mtu, b.cfg.Host)
}
