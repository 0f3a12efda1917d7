package guest

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

// realAgent runs qemu-guest-agent on this machine. Like qemu, it accepts one client at a time.
func realAgent(t *testing.T) (socket string) {
	t.Helper()
	program := []devcluster.Prerequisite{devcluster.Program("qemu-ga", "qemu-guest-agent")}
	if err := devcluster.Require(t.Context(), program, need.Everything(), os.Stdout); err != nil {
		t.Log(err)
	}
	need.Programs(t, "qemu-ga")
	dir := t.TempDir()
	socket = filepath.Join(dir, "qa.sock")
	cmd := exec.Command("qemu-ga", "-m", "unix-listen", "-p", socket, "-t", dir, "-f", filepath.Join(dir, "pid"))
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	for range 100 {
		if _, err := os.Stat(socket); err == nil {
			return socket
		}
		time.Sleep(20 * time.Millisecond)
	}
	t.Fatal("qemu-ga does not listen on its socket")
	return ""
}

func TestGuestCommand(t *testing.T) {
	socket := realAgent(t)
	large := bytes.Repeat([]byte{0, 1, 0xff, '\n'}, 256<<10)
	for _, tc := range []struct {
		name     string
		argv     []string
		in       []byte
		code     int
		out, err string
	}{
		{"output", []string{"echo", "hi"}, nil, 0, "hi\n", ""},
		{"both streams and a code", []string{"sh", "-c", "echo out; echo err >&2; exit 7"}, nil, 7, "out\n", "err\n"},
		{"input", []string{"cat"}, large, 0, string(large), ""},
		{"no input", []string{"cat"}, nil, 0, "", ""},
		{"a signal", []string{"sh", "-c", "kill -9 $$"}, nil, 137, "", ""},
		{"special characters", []string{"printf", "%s|", `a "b" $c \`, ""}, nil, 0, `a "b" $c \||`, ""},
	} {
		var out, errOut bytes.Buffer
		code, err := guestCommand(t.Context(), socket, tc.argv, nil, tc.in, &out, &errOut)
		if code != tc.code || err != nil || out.String() != tc.out || errOut.String() != tc.err {
			t.Errorf("%s: %d, %v, %.40q, %.40q", tc.name, code, err, out.String(), errOut.String())
		}
	}
	if _, err := guestCommand(t.Context(), socket, []string{"/none"}, nil, nil, &bytes.Buffer{},
		&bytes.Buffer{}); err == nil || !strings.Contains(err.Error(), "/none") {
		t.Errorf("missing program: %v", err)
	}
}

// Concurrent commands share the agent's socket, which accepts one client at a time.
func TestGuestCommandsAtOnce(t *testing.T) {
	socket := realAgent(t)
	var group sync.WaitGroup
	for range 8 {
		group.Go(func() {
			var out bytes.Buffer
			if code, err := guestCommand(t.Context(), socket, []string{"sh", "-c", "sleep 0.3; echo done"}, nil, nil, &out,
				&out); code != 0 || err != nil || out.String() != "done\n" {
				t.Errorf("%d, %v, %q", code, err, out.String())
			}
		})
	}
	group.Wait()
}

// A command is killed when its context ends.
func TestGuestCommandCancelled(t *testing.T) {
	socket := realAgent(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	pidFile := filepath.Join(t.TempDir(), "pid")
	go func() {
		for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			if pid, _ := os.ReadFile(pidFile); len(pid) > 0 {
				cancel()
			}
		}
	}()
	_, err := guestCommand(ctx, socket, []string{"sh", "-c", "sleep 1; echo $$ >" + pidFile + "; exec sleep 1000"},
		nil, nil, &bytes.Buffer{}, &bytes.Buffer{})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("%v", err)
	}
	pid, err := os.ReadFile(pidFile)
	if err != nil {
		t.Fatal(err)
	}
	for range 100 {
		if state, err := os.ReadFile("/proc/" + strings.TrimSpace(string(pid)) + "/stat"); err != nil ||
			bytes.Contains(state, []byte(") Z ")) {
			return
		}
		time.Sleep(20 * time.Millisecond)
	}
	t.Error("the command is still running")
}

func TestShareOfInputs(t *testing.T) {
	read := func(namespace string, mib int) (*heldInput, error) {
		h := &heldInput{Reader: bytes.NewReader(make([]byte, mib<<20)), namespace: namespace, memory: inputs}
		t.Cleanup(func() { h.release() })
		_, err := io.Copy(io.Discard, h)
		return h, err
	}
	_, first := read("busy", 32)
	h, second := read("busy", 17)
	_, other := read("other", 1)
	h.release()
	h.steps = nil
	if _, third := read("busy", 1); errors.Join(first, other, third) != nil || second == nil {
		t.Errorf("got %v, %v, %v and %v", first, second, other, third)
	}
}

// Without a guest agent, the error says that it does not respond.
func TestGuestWithoutAgent(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "qa.sock")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		if conn, err := l.Accept(); err == nil {
			conn.Close()
		}
	}()
	if _, err := guestCommand(t.Context(), socket, []string{"id"}, nil, nil, &bytes.Buffer{},
		&bytes.Buffer{}); !errors.Is(err, ErrNoResponse) {
		t.Errorf("%v", err)
	}
}

func succeed(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// A response yields no more output than it has bytes, and no long error.
func FuzzGuestAgent(f *testing.F) {
	for _, seed := range []string{
		`{"return":{"exited":true,"exitcode":0,"out-data":"aGk="}}`, `{"return":{"exited":true,"signal":9}}`,
		`{"return":{"exited":true,"err-truncated":true}}`, "old\xff{\"return\":1}", `{"return":null}`, "{}",
		`{"error":{"desc":"` + strings.Repeat("x", 3000) + `"}}`,
		`{"return":{"exitcode":` + strings.Repeat("9", 3000) + `}}`,
	} {
		f.Add(seed + "\n")
	}
	f.Fuzz(func(t *testing.T, sent string) {
		if resync(io.Discard, bufio.NewReader(strings.NewReader(sent))) == nil {
			t.Error("an old response counts as the answer to a new request")
		}
		var s execStatus
		var out bytes.Buffer
		err := receive(bufio.NewReader(strings.NewReader(sent)), &s)
		if err == nil {
			_, err = s.writeResult(&out, &out)
		}
		if out.Len() > len(sent) || err != nil && len([]rune(err.Error())) > 2*maxGuestError {
			t.Errorf("got %d bytes of output, and error %v", out.Len(), err)
		}
	})
}

func TestEndlessResponse(t *testing.T) {
	zeros, err := os.Open("/dev/zero")
	if err != nil {
		t.Fatal(err)
	}
	defer zeros.Close()
	for _, result := range []any{new(int64), &execStatus{}} {
		err := receive(bufio.NewReader(io.LimitReader(zeros, 2*maxOutputResponse)), result)
		if err == nil || !strings.Contains(err.Error(), "longer than") {
			t.Errorf("%T: got error %v, want the limit", result, err)
		}
	}
}
