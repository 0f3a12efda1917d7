package vm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
)

// prompt is the prompt of qemu's human monitor (HMP), which accepts text commands.
var prompt = []byte("(qemu) ")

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
	conn, err := startCommand(ctx, socket, line)
	if err != nil {
		return err
	}
	defer conn.Close()
	unblock := context.AfterFunc(ctx, func() { conn.Close() })
	defer unblock()
	if err := awaitPrompt(conn); err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) {
		return fmt.Errorf("wait for the VM's monitor: %w", err)
	}
	return nil
}

// startCommand connects to qemu's text-based monitor, and sends it a command.
func startCommand(ctx context.Context, socket, line string) (net.Conn, error) {
	conn, err := dial(ctx, socket)
	if err != nil {
		return nil, fmt.Errorf("connect to the VM's monitor: %w", err)
	}
	unblock := context.AfterFunc(ctx, func() { conn.Close() })
	defer unblock()
	if err = awaitPrompt(conn); err == nil {
		_, err = io.WriteString(conn, line+"\n")
	}
	if err != nil {
		conn.Close()
		return nil, fmt.Errorf("write to the VM's monitor: %w", err)
	}
	return conn, nil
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

func awaitPrompt(r io.Reader) error {
	var seen []byte
	buf := make([]byte, 512)
	for !bytes.Contains(seen, prompt) {
		n, err := r.Read(buf)
		if err != nil {
			return err
		}
		seen = append(seen, buf[:n]...)
	}
	return nil
}
