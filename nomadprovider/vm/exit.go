package vm

import (
	"context"
	"io"
	"net"
	"os"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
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

// interruptedCode is its exit code if the guest shuts down before the end of its command, as after SIGTERM.
const interruptedCode = 143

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
