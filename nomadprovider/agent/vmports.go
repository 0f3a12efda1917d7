package agent

import (
	"context"
	"net"
	"net/netip"
	"os"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/netdial"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/usernet"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/probes"
)

// portsFor returns the way to the servers of the guest, which depends on its network.
func (m *podVM) portsFor(config *vmConfig) podPorts {
	switch {
	case config.Guest != nil:
		return tapPorts{}
	case config.Host:
		return userPorts{m.UserNetwork, os.Getenv(agentapi.HostAddress)}
	}
	return userPorts{m.UserNetwork, config.Address}
}

// tapPorts are those of a guest that has the pod's address.
type tapPorts struct{}

func (tapPorts) Dialer(in *netdial.Namespace) probes.Dial { return dialIn(in) }

func (tapPorts) Dial(ctx context.Context, in *netdial.Namespace, port int) (halfCloser, error) {
	return dialLocal(ctx, in, port)
}

// userPorts are those of a guest in qemu's user network.
type userPorts struct {
	forwarder func(context.Context) (*usernet.Forwarder, error)
	address   string // of the pod
}

func (p userPorts) Dialer(in *netdial.Namespace) probes.Dial {
	return func(ctx context.Context, kind, address string) (net.Conn, error) {
		to, err := netip.ParseAddrPort(strings.Replace(address, "localhost:", "127.0.0.1:", 1))
		if a := to.Addr(); err != nil || !a.IsLoopback() && !a.IsUnspecified() && a.String() != p.address {
			return dialIn(in)(ctx, kind, address) // the probe names another host
		}
		conn, err := p.dial(ctx, in, to)
		if err != nil {
			return nil, err
		}
		return conn, nil
	}
}

func (p userPorts) Dial(ctx context.Context, in *netdial.Namespace, port int) (halfCloser, error) {
	conn, err := p.dial(ctx, in, netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), uint16(port)))
	if err != nil {
		return nil, err
	}
	if refusal, known := conn.Accepted(ctx).(*net.OpError); known {
		conn.Close()
		return nil, refusal
	}
	return conn, nil
}

func (p userPorts) dial(ctx context.Context, in *netdial.Namespace, to netip.AddrPort) (*usernet.Conn, error) {
	f, err := p.forwarder(ctx)
	if err != nil {
		return nil, err
	}
	return f.Dial(ctx, in, to)
}
