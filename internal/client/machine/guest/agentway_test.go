package guest

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
)

// A freezingAgent stands in for qemu-guest-agent, which would freeze this machine. Only its command sync ends.
type freezingAgent struct {
	Agent
	listener *net.UnixListener
	frozen   atomic.Bool
}

func newFreezingAgent(t *testing.T, socket string) *freezingAgent {
	t.Helper()
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: socket})
	succeed(t, err)
	t.Cleanup(func() { l.Close() })
	return &freezingAgent{Agent: Agent{Socket: socket}, listener: l}
}

func (a *freezingAgent) serve() {
	for conn, err := a.listener.Accept(); err == nil; conn, err = a.listener.Accept() {
		for lines := bufio.NewScanner(conn); lines.Scan(); {
			_, _ = conn.Write([]byte(a.respond(bytes.TrimPrefix(lines.Bytes(), []byte{0xff})) + "\n"))
		}
		conn.Close()
	}
}

func (a *freezingAgent) respond(line []byte) string {
	var request struct {
		Execute   string
		Arguments struct {
			ID, PID int64
			Path    string
		}
	}
	_ = json.Unmarshal(line, &request)
	switch command, with := request.Execute, request.Arguments; {
	case command == "guest-sync-delimited":
		return fmt.Sprintf("\xff{\"return\":%d}", with.ID)
	case command == "guest-fsfreeze-thaw", command == "guest-fsfreeze-freeze":
		a.frozen.Store(command == "guest-fsfreeze-freeze")
		return `{"return":1}`
	case a.frozen.Load() && command != "guest-ping":
		return `{"error":{"desc":"the agent is in frozen state"}}`
	case with.Path == "sync":
		return `{"return":{"pid":1}}`
	case with.PID == 1:
		return `{"return":{"exited":true,"exitcode":0}}`
	}
	return `{"return":{}}`
}

func TestCommandOutlastsFreeze(t *testing.T) {
	a := newFreezingAgent(t, t.TempDir()+"/qa.sock")
	go a.serve()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { _, err := a.Run(ctx, Process{Argv: []string{"sleep"}}); ended <- err }()
	thaw, err := a.freeze(t.Context(), time.Hour)
	succeed(t, err)
	time.Sleep(maxPoll)
	succeed(t, thaw())
	if cancel(); !errors.Is(<-ended, context.Canceled) {
		t.Error("the freeze has ended the command")
	}
}

// The thaw after an earlier freeze is still being repeated.
func TestLateThawSparesNextFreeze(t *testing.T) {
	a := newFreezingAgent(t, t.TempDir()+"/qa.sock")
	go a.serve()
	thaw, err := a.freeze(t.Context(), time.Hour)
	succeed(t, err)
	late, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	_ = a.thaw(late)
	if stayed := a.frozen.Load(); thaw() == nil && !stayed {
		t.Error("the guest was thawed early, and counts as frozen")
	}
	if a.frozen.Load() || safefile.Exists(a.frozenMark()) {
		t.Error("the guest is still frozen")
	}
}

// The socket of a qemu that hangs for a while has no room for another connection.
func TestThawOutlastsStalledQemu(t *testing.T) {
	a := newFreezingAgent(t, t.TempDir()+"/qa.sock")
	a.frozen.Store(true)
	raw, err := a.listener.SyscallConn()
	succeed(t, err, os.WriteFile(a.frozenMark(), nil, 0o600))
	succeed(t, raw.Control(func(fd uintptr) { err = syscall.Listen(int(fd), 1) }), err)
	for conn, err := net.Dial("unix", a.Socket); err == nil; conn, err = net.Dial("unix", a.Socket) {
		conn.Close()
	}
	time.AfterFunc(200*time.Millisecond, a.serve)
	if a.awaitThaw(t.Context()); a.frozen.Load() {
		t.Error("the guest stays frozen")
	}
}

// A growth holds up the copies of the VM, and the growth of its other disks.
func TestGuestStallsGrowth(t *testing.T) {
	defer func(old time.Duration) { growPatience = old }(growPatience)
	growPatience = 100 * time.Millisecond
	g := New(machine.New(t.Context(), machine.Config{Process: &qemuproc.Process{}, Dir: diskfile.Dir(t.TempDir())}))
	go newFreezingAgent(t, g.agent.Socket).serve()
	ctx, cancel := context.WithTimeout(t.Context(), responseTimeout)
	defer cancel()
	if err := g.GrowFileSystem(ctx, "a", 1<<20); err == nil || ctx.Err() != nil {
		t.Errorf("got %v", err)
	}
}
