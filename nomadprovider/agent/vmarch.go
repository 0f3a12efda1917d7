package agent

import (
	"context"
	"fmt"
	"os"
	"syscall"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskformat"
)

// guestArch is the architecture of all VMs, on any client. With another disk, qemu would run, and boot nothing.
const guestArch = "amd64"

// checkImageArch refuses a container image that says that its disk is for another architecture.
func (a *Agent) checkImageArch(ctx context.Context, id string) error {
	image, err := a.Docker.ImageInspect(ctx, id)
	if arch := image.Architecture; err == nil && arch != guestArch && arch != "" && arch != "unknown" {
		return fmt.Errorf("the container image is for %.20s, but VMs are %s: name its variant for %[2]s by the digest, "+
			"or build it with --platform linux/%[2]s", arch, guestArch)
	}
	return err
}

// checkDiskArch refuses a root disk that boots only another architecture. cached is nil for a file that is used in place.
func checkDiskArch(cached *os.File, path string) error {
	if cached != nil {
		path = cached.Name()
	}
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a FIFO would block
	if err != nil {
		return nil // the VM reports it
	}
	defer f.Close()
	if arch := diskformat.OtherArch(f); arch != "" {
		return fmt.Errorf("the disk's boot loader is for %s, but VMs are %s: use the image for %[2]s (x86_64)", arch, guestArch)
	}
	return nil
}
