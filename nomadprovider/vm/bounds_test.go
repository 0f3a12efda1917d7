package vm

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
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
		for err == nil && noise != "" {
			_, err = io.WriteString(conn, noise)
			sent.Add(int64(len(noise)))
		}
	}()
	return &sent
}

// Each reader gives up on a qemu that floods it or is silent, at each step, although its context goes on.
func TestReadersOfQemuHaveBounds(t *testing.T) {
	defer func(old time.Duration) { requestPatience = old }(requestPatience)
	event := `{"event":"A","data":"` + strings.Repeat("a", 64<<10) + `"}`
	for name, reader := range map[string]struct {
		socket string
		steps  int
		read   func(context.Context, *VM) error
	}{
		"button": {vmspec.Monitor, 2, func(ctx context.Context, v *VM) error { return v.PressPowerButton(ctx) }},
		"metrics": {vmspec.Monitor, 3, func(ctx context.Context, v *VM) error {
			_, _, err := inspectVM(ctx, v.path(vmspec.Monitor))
			return err
		}},
		"signal": {vmspec.Monitor, 2, func(ctx context.Context, v *VM) error { _, err := v.guestListens(ctx); return err }},
		"poll": {vmspec.Control, 4, func(ctx context.Context, v *VM) error {
			p := &process{Process: &qemuproc.Process{Control: true}, ctx: ctx}
			return v.poll(p, func(q *qmp, _ string) error { return q.await("B") })
		}},
		"exit code": {vmspec.QMPMonitor, 3, func(ctx context.Context, v *VM) error {
			return v.superviseProcess(ctx, Exit{Monitor: v.path(vmspec.QMPMonitor)})
		}},
	} {
		for answers := range reader.steps {
			for noise, patience := range map[string]time.Duration{"": 50 * time.Millisecond, event: time.Hour} {
				if answers == 0 && noise != "" {
					noise = strings.Repeat(" ", 4096)
				}
				v := &VM{dir: taskDir(t), record: testRecord(t)}
				sent := brokenMonitor(t, v.path(reader.socket), answers, noise)
				requestPatience = patience
				ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
				err := reader.read(ctx, v)
				if err == nil || ctx.Err() != nil || errors.Is(err, os.ErrDeadlineExceeded) != (noise == "") ||
					sent.Load() > 16<<20 {
					t.Errorf("%s after %d answers: got error %v after %d bytes", name, answers, err, sent.Load())
				}
				cancel()
			}
		}
	}
}

// The wait for the end of a guest has no time limit, and the next request has one again.
func TestGuestOutlastsPatience(t *testing.T) {
	v := runSuspending(t, t.TempDir(), " -qmp unix:"+vmspec.QMPMonitor+asServer)
	q, err := dialQMP(t.Context(), v.path(vmspec.QMPMonitor))
	succeed(t, err)
	defer q.Close()
	succeed(t, q.SetDeadline(time.Now()), command(t.Context(), v.path(vmspec.Monitor), "system_reset"),
		q.awaitGuest("SHUTDOWN", "RESET"), q.run("query-status", nil, nil))
}
