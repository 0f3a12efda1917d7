package monitor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// brokenMonitor answers some requests, of which the greeting is the first. It then repeats noise without an end, and
// counts its bytes. A real qemu does that only if its guest has taken it over.
func brokenMonitor(t *testing.T, socket string, answers int, noise string) *atomic.Int64 {
	l, err := net.Listen("unix", socket)
	succeed(t, err)
	t.Cleanup(func() { l.Close() })
	var sent atomic.Int64
	go func() {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		context.AfterFunc(t.Context(), func() { conn.Close() })
		for i, requests := 0, json.NewDecoder(conn); i < answers; i++ {
			if strings.HasSuffix(socket, vmspec.Monitor) {
				_, _ = conn.Write(prompt)
				_, _ = conn.Read(make([]byte, 512))
				continue
			}
			var request struct{ ID string }
			if i > 0 {
				_ = requests.Decode(&request)
			}
			fmt.Fprintf(conn, `{"id":%q,"return":{}}`, request.ID)
		}
		if answers > 1 && !strings.HasSuffix(socket, vmspec.Monitor) {
			_, _ = conn.Read(make([]byte, 512)) // the noise must meet a request, which would otherwise connect again
		}
		for err == nil && noise != "" {
			_, err = io.WriteString(conn, noise)
			sent.Add(int64(len(noise)))
		}
	}()
	return &sent
}

// Each reader gives up on a qemu that floods it or is silent, at each step, although its context goes on.
func TestReadersOfQemuHaveBounds(t *testing.T) {
	defer func(old time.Duration) { RequestPatience = old }(RequestPatience)
	event := `{"event":"A","data":"` + strings.Repeat("a", 64<<10) + `"}`
	for name, reader := range map[string]struct {
		socket string
		steps  int
		read   func(ctx context.Context, socket string) error
	}{
		"button": {vmspec.Monitor, 2, func(ctx context.Context, s string) error { return Text(s).Send(ctx, PowerButton) }},
		"metrics": {vmspec.Monitor, 3, func(ctx context.Context, s string) error {
			_, _, err := Text(s).Inspect(ctx)
			return err
		}},
		"signal": {vmspec.Monitor, 2, func(ctx context.Context, s string) error {
			_, err := Text(s).ReadPort(ctx, 0)
			return err
		}},
		"job": {vmspec.Control, 4, func(ctx context.Context, s string) error {
			return New(ctx, s).Snapshot(ctx, Save, "node", "tag")
		}},
		"exit code": {vmspec.Control, 4, func(ctx context.Context, s string) error { return New(ctx, s).Exit(ctx, 1) }},
	} {
		for answers := range reader.steps {
			for noise, patience := range map[string]time.Duration{"": 50 * time.Millisecond, event: time.Hour} {
				if answers == 0 && noise != "" {
					noise = strings.Repeat(" ", 4096)
				}
				socket := filepath.Join(t.TempDir(), reader.socket)
				sent := brokenMonitor(t, socket, answers, noise)
				RequestPatience = patience
				ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
				err := reader.read(ctx, socket)
				if err == nil || ctx.Err() != nil || errors.Is(err, os.ErrDeadlineExceeded) != (noise == "") ||
					sent.Load() > 16<<20 {
					t.Errorf("%s after %d answers: got error %v after %d bytes", name, answers, err, sent.Load())
				}
				cancel()
			}
		}
	}
}
