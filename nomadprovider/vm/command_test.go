package vm

import (
	"bytes"
	"context"
	"net"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
)

// A guest that ends its session at each stop signal cannot fill the agent's log during a long grace period.
func TestGuestEvadesStopSignal(t *testing.T) {
	t.Parallel()
	machine := newTestVM(t, t.TempDir())
	launch(t, machine.dir, bootDisk(t, machine.path("disk"), isUp, halts))
	machine.manage()
	machine.awaitConsole()
	port, err := net.Listen("unix", machine.path(guestapi.Socket))
	succeed(t, err)
	defer port.Close()
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		defer cancel()
		for range 4 {
			conn, err := port.Accept()
			if err != nil {
				return
			}
			in := guestapi.NewReader(conn)
			hello, _ := in.AgentHello() // after an error, the agent connects again
			_, _ = conn.Write(hello.Append(nil))
			_, _ = in.Frame(hello.Tag)
			conn.Close()
		}
	}()
	var log bytes.Buffer
	v := &VM{dir: machine.dir, log: hclog.New(&hclog.LoggerOptions{Output: &log})}
	p := v.newProcess(ctx, &qemuproc.Process{Drives: []qemuproc.Drive{{File: guestapi.Disk}}})
	v.process.Store(p)
	v.command.exists.Store(true)
	v.command.stop.Store(v.socketID())
	go p.guest.Connect(func() {})
	p.supervisor.forwardStop(ctx, Exit{})
	if strings.Count(log.String(), "\n") != 1 {
		t.Errorf("got this log, want one warning:\n%s", &log)
	}
}
