package keeper

import (
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/fence"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/keeperapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/netdial"
)

// raiseFence must precede the boot, which connects the kernel and leaves the client's root directory.
func raiseFence(b keeperapi.Boot) error {
	if b.Fence == nil {
		return nil
	}
	pod, err := netdial.Open(podNetwork)
	if err != nil {
		return err
	}
	defer pod.Close()
	return fence.Raise(pod, *b.Fence)
}
