package userspace

import (
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/hashicorp/go-hclog"
	"github.com/vishvananda/netlink"
	"golang.zx2c4.com/wireguard/conn"
	"golang.zx2c4.com/wireguard/device"
	"golang.zx2c4.com/wireguard/ipc"
	"golang.zx2c4.com/wireguard/tun"
)

// queueLength is the number of packets that the tun device can queue for this process. The default of 500 is too small:
// on a busy machine, one or two pods can fill the queue before this process gets CPU time.
const queueLength = 2048

// Run creates the device and serves it until ctx ends. If the device or the socket is removed, Run
// returns an error.
func Run(ctx context.Context, name string, log hclog.Logger) error {
	// Create the socket before the device, so that a program that sees the device can connect.
	file, err := ipc.UAPIOpen(name)
	if err != nil {
		return fmt.Errorf("open the socket of WireGuard device %s: %w", name, err)
	}
	defer file.Close()
	listener, err := ipc.UAPIListen(name, file)
	if err != nil {
		return fmt.Errorf("listen on the socket of WireGuard device %s: %w", name, err)
	}
	defer listener.Close()
	t, err := tun.CreateTUN(name, device.DefaultMTU)
	if err != nil {
		return fmt.Errorf("create tun device %s: %w", name, err)
	}
	if err := setQueueLength(name); err != nil {
		return errors.Join(err, t.Close())
	}
	dev := device.NewDevice(t, conn.NewDefaultBind(), &device.Logger{
		Verbosef: func(format string, args ...any) { log.Debug(fmt.Sprintf(format, args...)) },
		Errorf:   func(format string, args ...any) { log.Error(fmt.Sprintf(format, args...)) },
	})
	defer dev.Close()
	failed := make(chan error, 1)
	go func() { failed <- serve(listener, dev) }()
	log.Info("serving the WireGuard device", "device", name, "socket", listener.Addr())
	select {
	case <-ctx.Done():
		return nil
	case err := <-failed:
		return fmt.Errorf("the socket of WireGuard device %s was closed: %w", name, err)
	case <-dev.Wait():
		return fmt.Errorf("tun device %s was removed", name)
	}
}

func setQueueLength(name string) error {
	link, err := netlink.LinkByName(name)
	if err == nil {
		err = netlink.LinkSetTxQLen(link, queueLength)
	}
	if err != nil {
		return fmt.Errorf("set the queue length of tun device %s: %w", name, err)
	}
	return nil
}

func serve(l net.Listener, dev *device.Device) error {
	for {
		c, err := l.Accept()
		if err != nil {
			return err
		}
		go dev.IpcHandle(c)
	}
}
