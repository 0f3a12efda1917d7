package wireguard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"syscall"

	"github.com/hashicorp/go-hclog"
	"github.com/vishvananda/netlink"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay/routes"
)

// Overhead is the number of bytes that WireGuard adds to a packet. It is the sum of the IPv4 header (20), the UDP
// header (8), the WireGuard header (16) and the authentication tag (16).
const Overhead = 60

// Config has the settings of the device.
type Config struct {
	// Name of the device.
	Name string
	// Key is this machine's private key.
	Key wgtypes.Key
	// Port is the UDP port, the same on all machines.
	Port int
	// Endpoint is this machine's IP address outside the overlay. The other machines send encapsulated packets to it.
	// The overlay's MTU depends on the network interface with this address.
	Endpoint netip.Addr
	// Host is this machine's address in the overlay.
	Host netip.Addr
	// MTU is the MTU of the device, in bytes. With 0, it follows from the interface of Endpoint.
	MTU int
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

// Watch implements [overlay.Backend]. It reports a removed or changed device, and removed
// routes. The kernel has no events for changes of peers.
func (b *Backend) Watch(ctx context.Context, changed func(string)) error {
	differs := func(a *netlink.LinkAttrs) bool { return a.MTU != b.mtu }
	return routes.Watch(ctx, b.log, changed, routes.DeviceEvents(b.cfg.Name, differs), routes.RouteEvents)
}

// Ensure implements [overlay.Backend].
func (b *Backend) Ensure(g overlay.Goal) (overlay.Changes, error) {
	var c overlay.Changes
	if err := b.ensureDevice(); err != nil {
		return c, err
	}
	// Call openDevice before any change to the device. With userspace WireGuard, a separate process sets up the device,
	// and this call waits until the setup is complete.
	client, dev, err := b.openDevice()
	if err != nil {
		return c, err
	}
	defer client.Close()
	link, err := netlink.LinkByName(b.cfg.Name)
	if err != nil {
		return c, fmt.Errorf("find device %s: %w", b.cfg.Name, err)
	}
	if err := routes.Configure(link, b.mtu, b.cfg.Host); err != nil {
		return c, err
	}
	// Report a new key as a new device, because both lose all sessions.
	if c.Device, err = b.setKeyAndPort(client, dev); err != nil {
		return c, err
	}
	have, err := routes.Dump(link)
	if err != nil {
		return c, err
	}
	peers, names, err := desired(g, b.cfg.Port)
	errs := []error{err}
	setPeers, removePeers := plan(peers, current(dev), names, g.Prune)
	setRoutes, removeRoutes := routes.Plan(routes.Desired(g, b.mtu), have, g.Prune)
	// Add peers before their routes, and remove peers after their routes. A route without its peer would drop packets.
	n, err := b.configurePeers(client, setPeers)
	c.Set += n
	c.Repeat = n > 0
	errs = append(errs, err)
	for _, o := range append(setRoutes, removeRoutes...) {
		switch err := have.Apply(link, o); {
		case err != nil:
			errs = append(errs, fmt.Errorf("%s: %w", o, err))
		case o.Del:
			c.Removed++
		default:
			c.Set++
		}
	}
	n, err = b.configurePeers(client, removePeers)
	c.Removed += n
	return c, errors.Join(append(errs, err)...)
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
	client, dev, err := b.openDevice()
	if err != nil {
		return nil, err
	}
	defer client.Close()
	var out []string
	if b.hasOtherKeyOrPort(dev) {
		out = append(out, "set key and port of device "+b.cfg.Name)
	}
	have, err := routes.Dump(link)
	if err != nil {
		return nil, err
	}
	peers, names, err := desired(g, b.cfg.Port)
	setPeers, removePeers := plan(peers, current(dev), names, g.Prune)
	for _, c := range append(setPeers, removePeers...) {
		if c.text != "" {
			out = append(out, c.text)
		}
	}
	setRoutes, removeRoutes := routes.Plan(routes.Desired(g, b.mtu), have, g.Prune)
	for _, o := range append(setRoutes, removeRoutes...) {
		out = append(out, o.String())
	}
	return out, err
}

// ensureDevice creates a kernel WireGuard device, unless a kernel or userspace device exists.
func (b *Backend) ensureDevice() error {
	link, err := netlink.LinkByName(b.cfg.Name)
	switch {
	case routes.DeviceNotFound(err):
		return b.createDevice()
	case err != nil:
		return fmt.Errorf("find device %s: %w", b.cfg.Name, err)
	}
	switch link.(type) {
	case *netlink.Wireguard, *netlink.Tuntap:
		return nil
	}
	return fmt.Errorf("device %s is a %s of another program: remove or rename it", b.cfg.Name, link.Type())
}

func (b *Backend) createDevice() error {
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.MTU = b.cfg.Name, b.mtu
	err := netlink.LinkAdd(&netlink.Wireguard{LinkAttrs: attrs})
	if errors.Is(err, syscall.EOPNOTSUPP) {
		return fmt.Errorf("this kernel has no WireGuard, and device %s does not exist: "+
			"load the kernel module wireguard, or run netbridge wireguard --device %s", b.cfg.Name, b.cfg.Name)
	}
	if err != nil {
		return fmt.Errorf("create WireGuard device %s: %w", b.cfg.Name, err)
	}
	return nil
}

// openDevice connects to WireGuard and returns the device's current state. The caller must close the client.
//
// Each call creates a new client, because wgctrl looks for the WireGuard kernel module only in wgctrl.New. The module
// may have been loaded since the last call.
func (b *Backend) openDevice() (*wgctrl.Client, *wgtypes.Device, error) {
	client, err := wgctrl.New()
	if err != nil {
		return nil, nil, fmt.Errorf("connect to WireGuard: %w", err)
	}
	dev, err := client.Device(b.cfg.Name)
	if err == nil {
		return client, dev, nil
	}
	_ = client.Close()
	return nil, nil, fmt.Errorf("device %s exists, but WireGuard does not respond for it: "+
		"check that netbridge wireguard --device %s is running in this network namespace: %w",
		b.cfg.Name, b.cfg.Name, err)
}

func (b *Backend) hasOtherKeyOrPort(dev *wgtypes.Device) bool {
	return dev.PrivateKey != b.cfg.Key || dev.ListenPort != b.cfg.Port
}

// setKeyAndPort sets the key and the port if they differ. It reports whether the key changed.
func (b *Backend) setKeyAndPort(client *wgctrl.Client, dev *wgtypes.Device) (bool, error) {
	if !b.hasOtherKeyOrPort(dev) {
		return false, nil
	}
	var cfg wgtypes.Config
	newKey := dev.PrivateKey != b.cfg.Key
	if newKey {
		cfg.PrivateKey = &b.cfg.Key
	}
	if dev.ListenPort != b.cfg.Port {
		cfg.ListenPort = &b.cfg.Port
	}
	if err := client.ConfigureDevice(b.cfg.Name, cfg); err != nil {
		return false, fmt.Errorf("set key and port %d of WireGuard device %s: %w", b.cfg.Port, b.cfg.Name, err)
	}
	return newKey, nil
}

// configurePeers applies all changes, and returns the number of changed peers. The number omits peers where only the
// keepalive changed.
func (b *Backend) configurePeers(client *wgctrl.Client, changes []change) (int, error) {
	if len(changes) == 0 {
		return 0, nil
	}
	var cfg wgtypes.Config
	n := 0
	for _, c := range changes {
		cfg.Peers = append(cfg.Peers, c.cfg)
		if c.text != "" {
			n++
		}
	}
	if err := client.ConfigureDevice(b.cfg.Name, cfg); err != nil {
		return 0, fmt.Errorf("set peers of WireGuard device %s: %w", b.cfg.Name, err)
	}
	return n, nil
}
