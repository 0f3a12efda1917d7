package podstdin

import (
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/stdinrelay"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == Command {
		if err := Relay(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}

// begin runs a program with an input from Begin.
func begin(t *testing.T, program string, args ...string) (container string, output func() string) {
	t.Helper()
	need.Root(t)
	container = rand.Text()
	in, err := Begin(container)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(program, args...)
	cmd.Stdin = in
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	in.Close()
	return container, func() string {
		data, err := io.ReadAll(out)
		if err := cmd.Wait(); err != nil {
			t.Error(err)
		}
		if err != nil {
			t.Error(err)
		}
		return string(data)
	}
}

// The input ends with the first client, and a second client cannot connect.
func TestFirstClient(t *testing.T) {
	container, output := begin(t, "cat")
	conn, err := Dial(container)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(conn, "hello"); err != nil {
		t.Fatal(err)
	}
	conn.Close()
	if got := output(); got != "hello" {
		t.Errorf("%q", got)
	}
	if _, err := Dial(container); err == nil {
		t.Error("a second client has connected")
	}
}

// Without a client, the relay ends with the container.
func TestNoClient(t *testing.T) {
	container, output := begin(t, "true")
	output()
	for range 100 {
		if _, err := os.Stat(stdinrelay.Socket(container)); os.IsNotExist(err) {
			return
		}
		time.Sleep(50 * time.Millisecond)
	}
	t.Error("the relay is still running")
}

// The relay has no privileges when it reads the first byte.
func TestRelayIsConfined(t *testing.T) {
	const script = `read line; for p in $(grep -ls "^PPid:.$PPID$" /proc/[0-9]*/status); do p=${p%/*}
		grep -qs relay-[s]tdin $p/cmdline && echo $(grep -E '^(Uid|CapPrm)' $p/status) $(ls $p/root/); done; true`
	container, output := begin(t, "sh", "-c", script)
	conn, err := Dial(container)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprintln(conn)
	if got, want := output(), "Uid: 65534 65534 65534 65534 CapPrm: 0000000000000000\n"; !strings.Contains(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
