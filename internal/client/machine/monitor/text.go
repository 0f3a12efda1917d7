package monitor

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"
	"strconv"
	"syscall"
	"time"
)

// Text is the socket of qemu's human monitor (HMP). Each VM has it, and each use is a connection of its own. So a kill
// does not wait for a request of the [Monitor].
type Text string

// PowerButton is the command that presses the power button, in both protocols.
const PowerButton = "system_powerdown"

// Exit ends qemu at once, with an odd exit code.
func (t Text) Exit(ctx context.Context, code int) error { return t.Send(ctx, exitCommand(code)) }

// exitCommand returns the monitor command that makes qemu exit with an odd code. Writing n to the isa-debug-exit device
// makes qemu exit with 2*n+1 (hw/misc/debugexit.c).
func exitCommand(code int) string { return fmt.Sprintf("o /b 0x501 %#x", code/2) }

// Send sends a command to qemu's monitor. It then waits for the next prompt or for qemu's exit, because qemu may
// ignore the command if we disconnect early.
func (t Text) Send(ctx context.Context, line string) error {
	conn, hangUp, err := t.dial(ctx)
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

// portValue matches the monitor's answer to the command "i".
var portValue = regexp.MustCompile(`\] = 0x([0-9a-f]{2})\b`)

// ReadPort returns a byte from an I/O port of the machine.
func (t Text) ReadPort(ctx context.Context, port uint16) (byte, error) {
	output, err := t.output(ctx, fmt.Sprintf("i /b %#x", port))
	match := portValue.FindStringSubmatch(output)
	if match == nil {
		return 0, cmp.Or(err, fmt.Errorf("unexpected answer of the VM's monitor: %.500q", output))
	}
	value, err := strconv.ParseUint(match[1], 16, 8)
	return byte(value), err
}

// output is [runCommand] on a new connection.
func (t Text) output(ctx context.Context, line string) (string, error) {
	conn, hangUp, err := t.dial(ctx)
	if err != nil {
		return "", err
	}
	defer hangUp()
	if err := awaitPrompt(conn); err != nil {
		return "", err
	}
	output, err := runCommand(conn, line)
	return string(output), err
}

// prompt is the prompt of qemu's human monitor (HMP), which accepts text commands.
var prompt = []byte("(qemu) ")

// dial connects to the human monitor. The connection ends with ctx, or after [RequestPatience].
func (t Text) dial(ctx context.Context) (conn net.Conn, hangUp func(), err error) {
	if conn, err = Dial(ctx, string(t)); err != nil {
		return nil, nil, fmt.Errorf("connect to the VM's monitor: %w", err)
	}
	_ = conn.SetDeadline(time.Now().Add(RequestPatience)) // if it fails, reading fails, too
	unblock := context.AfterFunc(ctx, func() { conn.Close() })
	return conn, func() { unblock(); conn.Close() }, nil
}

func awaitPrompt(r io.Reader) error {
	_, err := readMonitor(r, bytes.Contains)
	return err
}

// runCommand runs a monitor command and returns the output up to the next prompt. The output begins with an echo of the
// command.
func runCommand(conn net.Conn, line string) ([]byte, error) {
	if _, err := io.WriteString(conn, line+"\n"); err != nil {
		return nil, fmt.Errorf("write to the VM's monitor: %w", err)
	}
	output, err := readMonitor(conn, bytes.HasSuffix)
	if err != nil {
		return nil, fmt.Errorf("read from the VM's monitor: %w", err)
	}
	return output, nil
}

// readMonitor reads until the output has the prompt. A guest may have taken over its qemu, so the output has a limit.
func readMonitor(r io.Reader, has func(output, prompt []byte) bool) (output []byte, _ error) {
	buf := make([]byte, 4096)
	for len(output) <= maxMessage {
		n, err := r.Read(buf)
		if err != nil {
			return nil, err
		}
		from := max(0, len(output)-len(prompt))
		if output = append(output, buf[:n]...); has(output[from:], prompt) {
			return output, nil
		}
	}
	return nil, errors.New("the response exceeds the limit of 1 MiB")
}
