package launch

import (
	"cmp"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
)

// findPort returns the device of the program's port. It needs no udev.
func findPort() (string, error) {
	names, _ := filepath.Glob("/sys/class/virtio-ports/*/name") // the pattern is valid
	for _, file := range names {
		if name, err := os.ReadFile(file); err == nil && strings.TrimSpace(string(name)) == guestapi.Port {
			device := "/dev/" + filepath.Base(filepath.Dir(file))
			_, err := os.Stat(device)
			return device, err
		}
	}
	return "", errors.New("the guest has no virtio-serial port " + guestapi.Port + ": it needs the driver virtio_console")
}

// port is a virtio-serial port. While no agent is connected, each read of the device ends at once, without data.
type port struct {
	*os.File
	raw syscall.RawConn
	// connected is true if data has come since the last io.EOF.
	connected bool
}

func openPort() (*port, error) {
	device, err := findPort()
	if err != nil {
		return nil, err
	}
	file, err := os.OpenFile(device, os.O_RDWR|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	raw, err := file.SyscallConn()
	return &port{File: file, raw: raw}, err
}

// Read returns io.EOF once when the agent has disconnected, and then waits for the next one.
func (p *port) Read(buf []byte) (n int, err error) {
	waitErr := p.raw.Read(func(fd uintptr) (done bool) {
		for n, err = syscall.Read(int(fd), buf); err == syscall.EINTR; {
			n, err = syscall.Read(int(fd), buf)
		}
		return err != syscall.EAGAIN && (n != 0 || p.connected)
	})
	if err = cmp.Or(waitErr, err); err != nil {
		return 0, err
	}
	if p.connected = n > 0; !p.connected {
		return 0, io.EOF
	}
	return n, nil
}
