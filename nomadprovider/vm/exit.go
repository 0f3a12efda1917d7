package vm

import (
	"context"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/guestconn"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// Exit has the paths through which the agent follows a VM's command, and sets the exit code of qemu.
type Exit struct {
	// Port is the Unix socket of a serial port. The guest writes the command's exit code to this port.
	Port string
	// File is the path where qemu saves all output of the serial port. The first line is the exit code.
	File string
	// Monitor is the socket of a qemu monitor (QMP). The agent does not use this field.
	Monitor string
	Log     hclog.Logger
}

// retryPause is the pause before the next try to connect to a VM.
const retryPause = time.Second

// crashedCode is the exit code of qemu after a kernel panic in the guest.
const crashedCode = 1

// superviseCommand stops the container's command on request, and gives qemu the command's exit code, until ctx ends.
// By itself, qemu exits with 0 whenever the guest shuts down, and Nomad would not restart an interrupted command.
//
// qemu's exit code is not always exact (see [monitor.Monitor.Exit]), so the pod's status uses the exit code in [Exit.File].
func (v *VM) superviseCommand(p *process) {
	ctx := p.Context()
	if !v.command.exists.Load() {
		v.forwardStop(ctx, v.socketID(), Exit{})
		return
	}
	e := Exit{Port: v.path(vmspec.ExitPort), File: v.path(vmspec.Exit), Log: v.log}
	for {
		err := v.superviseProcess(ctx, p, e)
		if !timeutil.Sleep(ctx, retryPause) {
			return
		}
		if err != nil && !monitor.Disconnected(err) {
			e.Log.Warn("setting the exit code of a VM failed", "error", err)
		}
	}
}

func (v *VM) superviseProcess(ctx context.Context, p *process, e Exit) error {
	var all sync.WaitGroup
	defer all.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	m, id := p.Monitor, v.socketID()
	if err := m.OutliveGuest(ctx); err != nil {
		return err
	}
	all.Go(func() { v.forwardStop(ctx, id, e) })
	all.Go(func() { e.watchReport(ctx) })
	all.Go(func() { e.collectReport(ctx, p.program()) })
	panicked, err := e.awaitEnd(ctx, m)
	if err != nil {
		return err
	}
	switch code := e.code(); {
	case v.command.kill.Load() == id:
		return m.Exit(ctx, killedCode)
	case panicked:
		return m.Exit(ctx, crashedCode)
	case code == nil:
		return m.Exit(ctx, suspendedCode)
	default:
		return m.Exit(ctx, int(*code))
	}
}

// watchReport keeps a guest from filling the disk through [Exit.File], until ctx ends. It also answers the report of a
// failure: scripts of earlier releases wait for a line, and crash the guest if none comes.
func (e Exit) watchReport(ctx context.Context) {
	for ctx.Err() == nil {
		round, cancel := context.WithTimeout(ctx, retryPause)
		// After an error, the next round tries again.
		_ = safefile.With(e.File, os.O_WRONLY, func(f *os.File) error {
			if info, err := f.Stat(); err != nil || info.Size() <= maxReport {
				return err
			}
			return f.Truncate(maxReport)
		})
		if code := e.code(); code != nil && *code != 0 {
			_ = e.send(round, "shut down")
		}
		<-round.Done()
		cancel()
	}
}

// collectReport gets the report from the guest program, stores it in [Exit.File], and then shuts the guest down. So the
// guest waits while the agent is down.
func (e Exit) collectReport(ctx context.Context, l *link) {
	var warn sync.Once
	for ctx.Err() == nil {
		session, _, changed := l.state()
		if session != nil {
			w := programWay{session}
			report, err := w.report(ctx)
			if err == nil {
				if err := e.store(report); err != nil { // the command then counts as interrupted
					warn.Do(func() { e.Log.Warn("storing the exit code of a VM failed", "error", err) })
				}
				_, err = w.run(ctx, guestProcess{argv: []string{"poweroff"}, Streams: guestconn.Streams{Out: &head{}}})
			}
			if err != nil && timeutil.Sleep(ctx, retryPause) {
				continue
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// store writes a report, unless there is one.
func (e Exit) store(report []byte) error {
	if e.code() != nil {
		return nil
	}
	return safefile.With(e.File, os.O_WRONLY|os.O_TRUNC, func(f *os.File) error { _, err := f.Write(report); return err })
}

// send writes a line to the guest. It stays connected until ctx ends, because qemu drops what the guest has not read.
func (e Exit) send(ctx context.Context, line string) error {
	port, err := net.DialUnix("unix", nil, &net.UnixAddr{Net: "unix", Name: e.Port})
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { port.Close() })
	// If a reader falls behind, qemu repeats its write, and so stores a byte of the report twice (chardev/char.c).
	if err := port.CloseRead(); err != nil {
		return err
	}
	_, err = io.WriteString(port, line+"\n")
	return err
}

// code returns the exit code that the guest has reported, or nil.
func (e Exit) code() *int32 {
	_, code, _ := readReport(e.File) // a report that cannot be read is no success
	return code
}

// awaitEnd waits until the guest has ended, or reboots after the end of its command.
func (e Exit) awaitEnd(ctx context.Context, m monitor.Monitor) (panicked bool, err error) {
	resets := m.Count(monitor.WasReset)
	err = m.Await(ctx, func() (bool, error) {
		before := resets
		resets = m.Count(monitor.WasReset)
		// In qemu 10, a kill also causes the event of a shutdown.
		ended := m.Count(monitor.PoweredOff) > 0 || resets > before && e.code() != nil
		status, err := m.Status(ctx)
		return ended || status == monitor.ShutDown || status == monitor.Panicked, err
	}, monitor.PoweredOff, monitor.WasReset)
	return m.Count(monitor.Crashed) > 0, err
}
