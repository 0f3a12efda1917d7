package vmnet

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/netdial"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
)

// ConnectVM gives the pod's address to the VM of an ordinary pod. It takes the path of the pod's network namespace, and
// the caller must be in the client's. It returns the tap for qemu, and the settings for the guest.
func ConnectVM(podPath string) (tap *os.File, _ *podkernel.Network, _ error) {
	pod, err := netdial.Open(podPath)
	if err != nil {
		return nil, nil, err
	}
	defer pod.Close()
	up, mac, err := handOver(pod)
	if err != nil {
		return nil, nil, err
	}
	n := &podkernel.Network{MAC: mac, MTU: up.link.Attrs().MTU, Address: up.address}
	for _, r := range up.allRoutes() {
		n.Routes = append(n.Routes, podkernel.Route{To: r.to, Gateway: r.gateway})
	}
	err = pod.Do(func() (err error) {
		if err = Connect(mac); err == nil {
			tap, err = openTap()
		}
		return err
	})
	return tap, n, err
}

func openTap() (*os.File, error) {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	request, _ := unix.NewIfreq(tapName) // the name is valid
	request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI | unix.IFF_VNET_HDR)
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), tapName), nil
}
