package pod

import (
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/fdsock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
	"github.com/nomad-kubelet/nomad-kubelet/internal/guest/server"
)

const device = "eth0"

// setUpNetwork uses ioctls, because the libraries for netlink import net. n can be nil.
func setUpNetwork(n *podkernel.Network) error {
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(socket)
	set := func(name string, request uint, fill func(*unix.Ifreq)) {
		r, _ := unix.NewIfreq(name) // the names are valid
		fill(r)
		err = errors.Join(err, unix.IoctlIfreq(socket, request, r))
	}
	up := func(r *unix.Ifreq) { r.SetUint16(unix.IFF_UP | unix.IFF_MULTICAST) }
	address := func(a [4]byte) func(*unix.Ifreq) { return func(r *unix.Ifreq) { _ = r.SetInet4Addr(a[:]) } }
	if set("lo", unix.SIOCSIFFLAGS, up); n == nil {
		return err
	}
	// The client drops IPv6, so programs must not find such an address. The file is missing on a kernel without IPv6.
	_ = os.WriteFile("/proc/sys/net/ipv6/conf/"+device+"/disable_ipv6", []byte("1"), 0)
	set(device, unix.SIOCSIFMTU, func(r *unix.Ifreq) { r.SetUint32(uint32(n.MTU)) })
	set(device, unix.SIOCSIFADDR, address(n.Address.Addr().As4()))
	set(device, unix.SIOCSIFNETMASK, address(mask(n.Address.Bits())))
	set(device, unix.SIOCSIFFLAGS, up)
	for _, r := range n.Routes {
		if r.Gateway.IsValid() && !n.Address.Masked().Contains(r.Gateway) {
			err = errors.Join(err, addRoute(socket, podkernel.Route{To: netip.PrefixFrom(r.Gateway, 32)}))
		}
		err = errors.Join(err, addRoute(socket, r))
	}
	return err
}

func mask(bits int) [4]byte {
	return netip.PrefixFrom(netip.AddrFrom4([4]byte{255, 255, 255, 255}), bits).Masked().Addr().As4()
}

// routeEntry is struct rtentry on a 64-bit machine (include/uapi/linux/route.h).
type routeEntry struct {
	_                 uint64
	to, gateway, mask unix.RawSockaddrInet4
	flags             uint16
	_                 [30]byte
	device            *byte
	_                 [24]byte
}

func addRoute(socket int, r podkernel.Route) error {
	inet := func(a [4]byte) unix.RawSockaddrInet4 { return unix.RawSockaddrInet4{Family: unix.AF_INET, Addr: a} }
	entry := routeEntry{
		to: inet(r.To.Addr().As4()), mask: inet(mask(r.To.Bits())), flags: unix.RTF_UP, device: &[]byte(device + "\x00")[0],
	}
	if r.Gateway.IsValid() {
		entry.gateway, entry.flags = inet(r.Gateway.As4()), unix.RTF_UP|unix.RTF_GATEWAY
	}
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(socket), unix.SIOCADDRT, uintptr(unsafe.Pointer(&entry)))
	if errno != 0 && errno != unix.EEXIST {
		return fmt.Errorf("add the route to %s: %w", r.To, errno)
	}
	return nil
}

// dial implements [guestapi.OpDial].
func dial(call server.Call, port int) error {
	conn, err := fdsock.DialLocal(port)
	if err != nil {
		return fmt.Errorf("connect to port %d: %w", port, err)
	}
	defer conn.Close()
	go func() {
		if call.CopyInput(conn) == nil {
			_ = conn.CloseWrite() // fails if the connection has ended
			<-call.Context().Done()
		}
		conn.Close()
	}()
	if _, err := call.Write([]byte{'\n'}); err != nil {
		return err
	}
	_, err = io.Copy(call, struct{ io.Reader }{conn})
	return err
}
