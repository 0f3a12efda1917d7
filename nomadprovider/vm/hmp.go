package vm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"
)

// prompt is the prompt of qemu's human monitor (HMP), which accepts text commands.
var prompt = []byte("(qemu) ")

// dialMonitor connects to the human monitor. The connection ends with ctx, or after [requestPatience].
func dialMonitor(ctx context.Context, socket string) (conn net.Conn, hangUp func(), err error) {
	if conn, err = dial(ctx, socket); err != nil {
		return nil, nil, fmt.Errorf("connect to the VM's monitor: %w", err)
	}
	_ = conn.SetDeadline(time.Now().Add(requestPatience)) // if it fails, reading fails, too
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
	for len(output) <= mebibyte {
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
