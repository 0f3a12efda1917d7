package vm

import (
	"context"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
)

// killedCode is the exit code of a killed process.
const killedCode = 137

// reasonKilled is that of the event for a guest whose power is cut.
const reasonKilled = "GuestKilled"

// PressPowerButton presses the VM's power button. It does not wait for the guest to shut down.
func PressPowerButton(ctx context.Context, socket string) error {
	return monitor.Text(socket).Send(ctx, monitor.PowerButton)
}

// Kill ends the VM at once. qemu exits with code 137, like a killed process.
func Kill(ctx context.Context, socket string) error {
	return monitor.Text(socket).Exit(ctx, killedCode)
}
