package vm

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/timeutil"
)

// Exit configures [forwardExitCode], which makes qemu exit with a nonzero code if the command in the VM fails.
type Exit struct {
	// Port is the Unix socket of a serial port. The guest writes the command's exit code to this port.
	Port string
	// File is the path where qemu saves all output of the serial port. The first line is the exit code.
	File string
	// Monitor is the socket of a qemu monitor (QMP). Nothing else may connect to this socket.
	Monitor string
	Log     hclog.Logger
}

// retryPause is the pause before the next try to connect to a VM.
const retryPause = time.Second

// forwardExitCode gives qemu a nonzero exit code if the container's command fails in the VM. By default, qemu exits
// with 0 whenever the guest shuts down. forwardExitCode runs until ctx ends.
//
// qemu's exit code is not always exact (see [Exit.end]), so the pod's status uses the exit code in [Exit.File].
func forwardExitCode(ctx context.Context, e Exit) {
	for {
		if conn, err := (&net.Dialer{}).DialContext(ctx, "unix", e.Port); err == nil {
			if err := e.follow(ctx, conn); err != nil && ctx.Err() == nil {
				e.Log.Warn("setting the exit code of a VM failed", "error", err)
			}
			conn.Close()
		}
		if !timeutil.Sleep(ctx, retryPause) {
			return
		}
	}
}

// follow waits for a nonzero exit code from the guest, and then makes qemu exit with a failure. If qemu exits first,
// follow returns nil.
func (e Exit) follow(ctx context.Context, port net.Conn) error {
	unblock := context.AfterFunc(ctx, func() { port.Close() })
	defer unblock()
	buf := make([]byte, 512)
	var deadline time.Time // none
	for {
		// Look for a saved exit code before waiting. The guest may have reported the exit code while the agent was
		// restarting.
		if code := e.code(); code > 0 {
			return e.end(ctx, port, code)
		}
		_ = port.SetReadDeadline(deadline) // if it fails, Read fails, too
		switch _, err := port.Read(buf); {
		case err == nil:
			deadline = time.Now().Add(retryPause) // check the file again soon: qemu writes it after the socket
		case errors.Is(err, os.ErrDeadlineExceeded):
			deadline = time.Time{}
		default:
			return nil // the VM has ended
		}
	}
}

// code returns the exit code that the guest has reported, or 0 if it has not reported one.
func (e Exit) code() int {
	data, err := os.ReadFile(e.File)
	if err != nil {
		return 0
	}
	line, _, complete := strings.Cut(string(data), "\n")
	code, err := strconv.Atoi(strings.TrimSpace(line))
	if !complete || err != nil || code < 0 || code > 255 {
		return 0
	}
	return code
}

// end shuts the guest down, and makes qemu exit with the given exit code. An even exit code is increased by 1, because
// qemu's isa-debug-exit device cannot produce even numbers.
func (e Exit) end(ctx context.Context, port io.Writer, code int) error {
	m, err := dialQMP(ctx, e.Monitor)
	if err != nil {
		return err
	}
	defer m.Close()
	unblock := context.AfterFunc(ctx, func() { m.Close() })
	defer unblock()
	// By default, qemu exits with 0 after the guest's shutdown. Keep qemu alive, so that we can choose its exit code.
	if err := m.run("set-action", map[string]any{"shutdown": "pause"}, nil); err != nil {
		return err
	}
	if _, err := io.WriteString(port, "shut down\n"); err != nil {
		return err
	}
	var vm struct{ Status string }
	for err = m.run("query-status", nil, &vm); vm.Status != "shutdown"; err = m.run("query-status", nil, &vm) {
		if err == nil {
			err = m.await("SHUTDOWN")
		}
		if err != nil {
			return err
		}
	}
	// In qemu 10, the device requests a shutdown, which would only pause the guest again.
	if err := m.run("set-action", map[string]any{"shutdown": "poweroff"}, nil); err != nil {
		return err
	}
	err = m.run("human-monitor-command", map[string]any{"command-line": exitCommand(code)}, nil)
	if errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) {
		return nil // qemu has exited
	}
	return err
}

// qmp is a connection to a qemu monitor (qemu, docs/interop/qmp-spec.txt).
type qmp struct {
	net.Conn
	dec *json.Decoder
	// seen is the set of QMP events that qemu has sent and that no call of await has consumed yet.
	seen map[string]bool
}

type qmpMessage struct {
	Return json.RawMessage `json:"return"`
	Event  string          `json:"event"`
	Error  *struct {
		Desc string `json:"desc"`
	} `json:"error"`
}

func dialQMP(ctx context.Context, socket string) (*qmp, error) {
	conn, err := dial(ctx, socket)
	if err != nil {
		return nil, fmt.Errorf("connect to the VM's monitor: %w", err)
	}
	m := &qmp{Conn: conn, dec: json.NewDecoder(bufio.NewReader(conn)), seen: map[string]bool{}}
	var greeting map[string]any
	if err = m.dec.Decode(&greeting); err == nil {
		err = m.run("qmp_capabilities", nil, nil)
	}
	if err != nil {
		conn.Close()
		return nil, fmt.Errorf("initialize the VM's monitor: %w", err)
	}
	return m, nil
}

// run runs a command and decodes its return value into result, unless result is nil.
func (m *qmp) run(command string, arguments map[string]any, result any) error {
	request := map[string]any{"execute": command}
	if arguments != nil {
		request["arguments"] = arguments
	}
	if err := json.NewEncoder(m.Conn).Encode(request); err != nil {
		return err
	}
	for {
		var got qmpMessage
		if err := m.dec.Decode(&got); err != nil {
			return err
		}
		switch {
		case got.Event != "":
			m.seen[got.Event] = true
		case got.Error != nil:
			return fmt.Errorf("%s: %s", command, got.Error.Desc)
		case result != nil:
			return json.Unmarshal(got.Return, result)
		default:
			return nil
		}
	}
}

// await waits for an event.
func (m *qmp) await(event string) error {
	for !m.seen[event] {
		var got qmpMessage
		if err := m.dec.Decode(&got); err != nil {
			return err
		}
		m.seen[got.Event] = true
	}
	delete(m.seen, event)
	return nil
}
