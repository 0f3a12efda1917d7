package vm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
)

const (
	powerButton = "system_powerdown"
	// killedCode is the exit code of a killed process.
	killedCode = 137
)

// PressPowerButton presses the VM's power button. It does not wait for the guest to shut down.
func PressPowerButton(ctx context.Context, socket string) error {
	return command(ctx, socket, powerButton)
}

// Kill ends the VM at once. qemu exits with code 137, like a killed process.
func Kill(ctx context.Context, socket string) error {
	return command(ctx, socket, exitCommand(killedCode))
}

// exitCommand returns the monitor command that makes qemu exit with an odd code. Writing n to the isa-debug-exit device
// makes qemu exit with 2*n+1 (hw/misc/debugexit.c).
func exitCommand(code int) string { return fmt.Sprintf("o /b 0x501 %#x", code/2) }

// command sends a command to qemu's monitor. It then waits for the next prompt or for qemu's exit, because qemu may
// ignore the command if we disconnect early.
func command(ctx context.Context, socket, line string) error {
	conn, hangUp, err := dialMonitor(ctx, socket)
	if err != nil {
		return err
	}
	defer hangUp()
	if err = awaitPrompt(conn); err == nil {
		_, err = io.WriteString(conn, line+"\n")
	}
	if err != nil {
		return fmt.Errorf("write to the VM's monitor: %w", err)
	}
	if err := awaitPrompt(conn); err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) {
		return fmt.Errorf("wait for the VM's monitor: %w", err)
	}
	return nil
}

// dial connects to a socket of qemu. It retries, because qemu may still refuse connections shortly after the socket
// file appears.
func dial(ctx context.Context, socket string) (net.Conn, error) {
	const tries, pause = 10, 100 * time.Millisecond
	var conn net.Conn
	var err error
	for range tries {
		if conn, err = (&net.Dialer{}).DialContext(ctx, "unix", socket); err == nil {
			return conn, nil
		}
		if !timeutil.Sleep(ctx, pause) {
			return nil, ctx.Err()
		}
	}
	return nil, err
}
