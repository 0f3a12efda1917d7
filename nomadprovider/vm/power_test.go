package vm

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// drivers has the ways in which Nomad's qemu driver asks for a shutdown. Those with QMP emulate Nomad 1.11.2 and later.
var drivers = map[string]func(ctx context.Context, socket string) error{
	"text": func(_ context.Context, socket string) error {
		conn, err := net.Dial("unix", socket)
		if err != nil {
			return err
		}
		_, err = io.WriteString(conn, "system_powerdown\n")
		return errors.Join(err, conn.Close())
	},
	"QMP": func(ctx context.Context, socket string) error { // the client that controls the real qemu
		return monitor.New(ctx, socket).Run(ctx, "system_powerdown", nil, nil)
	},
	"bare QMP": func(_ context.Context, socket string) error { // without IDs and line breaks
		conn, err := net.Dial("unix", socket)
		if err != nil {
			return err
		}
		defer conn.Close()
		answers := bufio.NewReader(conn)
		for _, step := range [][2]string{
			{"", `{"QMP":`}, {`{"execute":"qmp_capabilities"}`, `{"return":{}}`},
			{`{"execute": "system_powerdown"}`, `{"return":{}}`},
		} {
			_, writeErr := io.WriteString(conn, step[0])
			if got, err := answers.ReadString('\n'); !strings.HasPrefix(got, step[1]) {
				return errors.Join(fmt.Errorf("got %q, want %s", got, step[1]), writeErr, err)
			}
		}
		return nil
	},
}

// Nomad's driver connects to the agent on the monitor's socket, even after qemu has created the socket again. The agent
// waits for the prompt before it presses the power button.
func TestPowerButton(t *testing.T) {
	for name, driver := range drivers {
		t.Run(name, func(t *testing.T) { testPowerButton(t, driver) })
	}
}

func testPowerButton(t *testing.T, driver func(context.Context, string) error) {
	dir := taskDir(t)
	monitor, err := net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: filepath.Join(dir, vmspec.Monitor)})
	if err != nil {
		t.Fatal(err)
	}
	defer monitor.Close()
	v, err := New(dir, dir, testRecord(t), func() (string, error) { return filepath.Join(dir, "log"), nil },
		hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	go v.Run(t.Context(), false)
	path := filepath.Join(dir, vmspec.DriverMonitor)
	for range 2 {
		// qemu starts.
		_ = os.Remove(path) // may not exist
		own, err := net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: path})
		if err != nil {
			t.Fatal(err)
		}
		own.SetUnlinkOnClose(false)
		succeed(t, own.Close())
		waitUntil(t, "the agent has replaced the socket", func() bool {
			conn, err := net.Dial("unix", path)
			return err == nil && conn.Close() == nil
		})
		succeed(t, driver(t.Context(), path), monitor.SetDeadline(time.Now().Add(time.Minute)))
		conn, err := monitor.Accept()
		succeed(t, err)
		if _, err := io.WriteString(conn, "QEMU 7.2 monitor - type 'help'\r\n(qemu) "); err != nil {
			t.Fatal(err)
		}
		if line, err := bufio.NewReader(conn).ReadString('\n'); err != nil || line != "system_powerdown\n" {
			t.Fatalf("got %q, %v", line, err)
		}
		if _, err := io.WriteString(conn, "(qemu) "); err != nil {
			t.Fatal(err)
		}
		_ = conn.Close()
	}
}

// Only a request for a shutdown counts, and only within the first bytes. The client need not read the answers.
func TestButtonRequests(t *testing.T) {
	const negotiate, press = `{"execute":"qmp_capabilities"}`, `{"execute":"system_powerdown"}`
	for input, want := range map[string]bool{
		"":                              false,
		"info status\n":                 false,
		"info status\nsystem_powerdown": true,
		negotiate:                       false,
		negotiate + "\r\n" + press:      true,
		negotiate + "}" + press:         false,
		`{"id":"system_powerdown"}`:     false,
		strings.Repeat("\n", buttonBytes) + "system_powerdown\n": false,
		strings.Repeat(negotiate, buttonBytes) + press:           false,
	} {
		unread, gone := io.Pipe()
		succeed(t, unread.Close())
		in := strings.NewReader(input)
		if got := awaitButton(struct {
			io.Reader
			io.Writer
		}{in, gone}); got != want || len(input)-in.Len() > buttonBytes {
			t.Errorf("%.80q: got %t after %d bytes", input, got, len(input)-in.Len())
		}
	}
}
