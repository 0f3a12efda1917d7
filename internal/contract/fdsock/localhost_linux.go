package fdsock

import "golang.org/x/sys/unix"

// DialLocal connects to a TCP port on localhost. Like containerd, it tries IPv6 if IPv4 fails. The error is that of IPv4.
func DialLocal(port int) (Socket, error) {
	conn, err := connect(unix.AF_INET, &unix.SockaddrInet4{Port: port, Addr: [4]byte{127, 0, 0, 1}})
	if err != nil {
		if conn, err := connect(unix.AF_INET6, &unix.SockaddrInet6{Port: port, Addr: [16]byte{15: 1}}); err == nil {
			return conn, nil
		}
	}
	return conn, err
}

func connect(family int, to unix.Sockaddr) (Socket, error) {
	fd, err := unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return Socket{}, err
	}
	if err := unix.Connect(fd, to); err != nil {
		_ = unix.Close(fd) // nothing was written
		return Socket{}, err
	}
	return Adopt(fd), nil
}
