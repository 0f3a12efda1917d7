package vm

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"strings"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
)

// The limits for one connection of Nomad's qemu driver.
const (
	buttonTimeout = 5 * time.Second
	buttonBytes   = 4096
)

// qmpGreeting is the first message of a QMP server (qemu, docs/interop/qmp-spec.rst).
const qmpGreeting = `{"QMP": {"version": {"qemu": {"micro": 0, "minor": 0, "major": 0}, "package": "nomad-kubelet"}, ` +
	`"capabilities": []}}` + "\r\n"

// serveButton accepts the shutdown requests of Nomad's qemu driver. For each one, it stops the VM.
func (v *VM) serveButton(ctx context.Context, l net.Listener) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return // the listener is closed
		}
		_ = conn.SetDeadline(time.Now().Add(buttonTimeout)) // if it fails, reading fails, too
		pressed := awaitButton(conn)
		_ = conn.Close()
		if !pressed {
			continue
		}
		if err := errors.Join(v.markInterrupted(), v.Stop(ctx, true)); err != nil && ctx.Err() == nil {
			v.log.Warn("stopping VM failed", "error", err)
		}
	}
}

// awaitButton reports whether a client asks for a shutdown, as text or with QMP. Each QMP command gets an empty result.
// Errors of writes do not count, because a client may disconnect without reading.
func awaitButton(conn io.ReadWriter) bool {
	_, _ = io.WriteString(conn, qmpGreeting)
	in := bufio.NewReader(io.LimitReader(conn, buttonBytes))
	if first, _ := in.Peek(1); string(first) != "{" {
		for lines := bufio.NewScanner(in); lines.Scan(); {
			if strings.Contains(lines.Text(), monitor.PowerButton) {
				return true
			}
		}
		return false
	}
	for requests := json.NewDecoder(in); ; { // a request need not end with a line break
		var request struct {
			Execute string
			ID      json.RawMessage
		}
		if requests.Decode(&request) != nil {
			return false
		}
		answer, _ := json.Marshal(struct { // cannot fail: the ID is valid JSON
			Return struct{}        `json:"return"`
			ID     json.RawMessage `json:"id,omitempty"`
		}{ID: request.ID})
		_, _ = conn.Write(append(answer, "\r\n"...))
		if request.Execute == monitor.PowerButton {
			return true
		}
	}
}
