package vm

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"syscall"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// monitorPatience limits a request to qemu's monitor, which does not answer while qemu waits for a hanging storage
// server. nomad-kubelet waits 5 seconds for the usage of all pods of a client.
const monitorPatience = 4 * time.Second

// blocked reports whether a request has timed out, or earlier ones have filled the queue of the socket.
func blocked(request context.Context, err error) bool {
	return request.Err() != nil || errors.Is(err, syscall.EAGAIN)
}

// checkReferences returns an error if a qcow2 file in [vmspec.State] has made qemu open another file. Another machine
// can change a header on a shared volume just while qemu reads it, so only qemu knows. The guest must not have run.
func checkReferences(ctx context.Context, q monitor.Monitor, root *vmspec.Root) error {
	if !podmount.IsShared(root.Persistent) {
		return nil
	}
	drives, err := q.Drives(ctx)
	if err != nil {
		return err
	}
	for _, d := range drives {
		file := vmspec.RootDisk
		if d.Inserted.Node == vmspec.MemoryNode {
			file = vmspec.MemoryDisk
		} else if d.Device != vmspec.RootDrive {
			continue
		}
		if d.HasOtherFiles() {
			return fmt.Errorf("%s referred to another file when qemu opened it", filepath.Base(file))
		}
	}
	return nil
}
