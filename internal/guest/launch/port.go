package launch

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/guest/quickfile"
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
	quickfile.File
	// connected is true if data has come since the last io.EOF.
	connected bool
}

func openPort() (*port, error) {
	device, err := findPort()
	if err != nil {
		return nil, err
	}
	file, err := os.OpenFile(device, os.O_RDWR|syscall.O_NONBLOCK, 0)
	return &port{File: quickfile.File{File: file}}, err
}

// Read returns io.EOF once when the agent has disconnected, and then waits for the next one.
func (p *port) Read(buf []byte) (int, error) {
	n, err := p.ReadOrWait(buf, !p.connected)
	p.connected = n > 0
	return n, err
}
