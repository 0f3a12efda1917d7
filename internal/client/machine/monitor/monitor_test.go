package monitor

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

func succeed(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// realQemu returns the monitor of a qemu whose guest has not started.
func realQemu(t *testing.T) (Monitor, *os.Process) {
	t.Helper()
	need.Programs(t, "qemu-system-x86_64")
	socket := t.TempDir() + "/q"
	qemu := exec.CommandContext(t.Context(), "qemu-system-x86_64",
		strings.Fields("-S -m 16 -display none -nodefaults -qmp unix:"+socket+",server=on,wait=off")...)
	succeed(t, qemu.Start())
	t.Cleanup(func() { _ = qemu.Wait() })
	m := New(t.Context(), socket)
	_, err := m.Status(t.Context())
	for try := 0; err != nil && try < 60; try++ {
		_, err = m.Status(t.Context())
	}
	succeed(t, err)
	return m, qemu.Process
}

// The wait for an event has no time limit, and others use the connection meanwhile.
func TestGuestOutlastsPatience(t *testing.T) {
	m, _ := realQemu(t)
	reset := make(chan error)
	time.AfterFunc(200*time.Millisecond, func() { reset <- m.Reset(t.Context()) })
	wasReset := func() (bool, error) { return m.Count(WasReset) > 0, nil }
	succeed(t, Monitor{m.line, time.Millisecond}.Await(t.Context(), wasReset, WasReset), <-reset)
}

// During a save, qemu answers nothing. A request that gives up, such as that for metrics, does not disturb one that
// waits. A request that is cancelled before its turn is never sent.
func TestRequestsInHangingQemu(t *testing.T) {
	m, qemu := realQemu(t)
	succeed(t, qemu.Signal(syscall.SIGSTOP), unix.Waitid(unix.P_PID, qemu.Pid, nil, unix.WSTOPPED, nil))
	if _, err := (Monitor{m.line, 100 * time.Millisecond}).Status(t.Context()); !errors.Is(err, errSilent) {
		t.Errorf("got error %v", err)
	}
	short, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if m.Continue(short) == nil {
		t.Error("qemu has answered")
	}
	time.AfterFunc(2*redialPause, func() { _ = qemu.Signal(syscall.SIGCONT) })
	if status, err := m.Patient().Status(t.Context()); status != NotStarted {
		t.Errorf("got status %q and error %v", status, err)
	}
}

func TestEndedQemuIsDisconnected(t *testing.T) {
	m, qemu := realQemu(t)
	changed, stop := m.Watch()
	defer stop()
	succeed(t, qemu.Kill())
	<-changed
	if _, err := m.Status(t.Context()); !Disconnected(err) {
		t.Errorf("got error %v", err)
	}
}

// Whatever qemu sends, the reader ends, passes on only the greeting and the awaited answer, and keeps nothing else.
func FuzzReader(f *testing.F) {
	const answer = `{"id":"a","return":[{"id":"copy-0","status":"concluded"}]}`
	for _, seed := range []string{
		answer, answer + answer, `{"id":"b","return":{}}` + answer, `{"event":"RESET"}{"event":"OTHER"}`, "\xff", "null",
		`{"id":"a","error":{"desc":"no"}}`, `{"id":` + strings.Repeat("9", 3000) + `}`, strings.Repeat("[", 100),
	} {
		f.Add(`{"QMP":{}}`+seed, uint8(0))
		f.Add(seed, uint8(255))
	}
	f.Fuzz(func(t *testing.T, sent string, repeats uint8) {
		c, e := &connection{answers: make(chan message, 2)}, newEvents()
		c.awaited.Store(new("a"))
		kinds := len(e.counts)
		parts := make([]io.Reader, int(repeats)+1)
		for i := range parts {
			parts[i] = strings.NewReader(sent)
		}
		err := c.read(io.MultiReader(parts...), &e) // a third answer would block it
		if err == nil || len(err.Error()) > maxError || len(e.counts) != kinds {
			t.Errorf("got error %.1000v, and the events %v", err, e.counts)
		}
		if len(c.answers) == 2 {
			if _, got := <-c.answers, <-c.answers; got.ID != "a" || len(got.Return) > 2*maxMessage {
				t.Errorf("got %d bytes for request %q", len(got.Return), got.ID)
			}
		}
	})
}

// Otherwise, an agent that ends during a resume would report that the memory does not fit.
func TestEndedMonitorIsDisconnected(t *testing.T) {
	ctx, end := context.WithCancel(t.Context())
	end()
	if err := New(ctx, t.TempDir()+"/q").Snapshot(ctx, Load, "node", "tag"); !Disconnected(err) {
		t.Errorf("got error %v", err)
	}
}
