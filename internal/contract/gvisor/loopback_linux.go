package gvisor

import "golang.org/x/sys/unix"

// LoopbackUp starts the loopback device in the network namespace of the thread. runsc copies only working devices.
func LoopbackUp() error {
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(socket)
	lo, _ := unix.NewIfreq("lo") // the name is valid
	lo.SetUint16(unix.IFF_UP)
	return unix.IoctlIfreq(socket, unix.SIOCSIFFLAGS, lo)
}
