package vm

import (
	"cmp"
	"context"
	"encoding/json"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/guest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/translate/podspec"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// The guest program delivers the stop signal, and the command's exit code. In a guest without it, guest/run.sh uses the
// second serial port, so it needs no guest agent either.
//
// A port on which nobody listens would lose the request, or echo it into the report. So the script sets the port to two
// stop bits while it listens, and the agent reads that setting from the emulated hardware. Unlike a greeting, the
// setting survives a suspend and a restart of the agent, and a reboot resets it. Scripts of earlier releases never set
// it, and get the power button.

// A supervisor ends the container in one qemu process.
type supervisor struct {
	machine *machine.Machine
	guest   *guest.Guest
	command *commandState
	// id is the [VM.socketID] of the process.
	id        string
	lifecycle json.RawMessage
}

// run stops the container's command on request, and gives qemu the command's exit code, until qemu ends.
// By itself, qemu exits with 0 whenever the guest shuts down, and Nomad would not restart an interrupted command.
//
// qemu's exit code is not always exact (see [monitor.Monitor.Exit]), so the pod's status uses the exit code in
// [Exit.File].
func (s *supervisor) run() {
	ctx := s.machine.Context()
	if !s.command.exists.Load() {
		s.forwardStop(ctx, Exit{})
		return
	}
	e := Exit{Port: s.machine.Dir.Path(vmspec.ExitPort), File: s.machine.Dir.Path(vmspec.Exit), Log: s.machine.Log}
	var forwarding sync.WaitGroup
	defer forwarding.Wait()
	forward := sync.OnceFunc(func() { forwarding.Go(func() { s.forwardStop(ctx, e) }) })
	for {
		err := s.follow(ctx, e, forward)
		if !timeutil.Sleep(ctx, retryPause) {
			return
		}
		if err != nil && !monitor.Disconnected(err) {
			e.Log.Warn("setting the exit code of a VM failed", "error", err)
		}
	}
}

// follow ends with qemu or its connection. It calls mayEnd once qemu would outlive the guest.
func (s *supervisor) follow(ctx context.Context, e Exit, mayEnd func()) error {
	var all sync.WaitGroup
	defer all.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	m := s.machine.Monitor
	if err := m.OutliveGuest(ctx); err != nil {
		return err
	}
	mayEnd()
	all.Go(func() { e.watchReport(ctx) })
	var warn sync.Once
	all.Go(func() {
		s.guest.CollectReport(ctx, int(maxReport), func(report []byte) {
			if err := e.store(report); err != nil { // the command then counts as interrupted
				warn.Do(func() { e.Log.Warn("storing the exit code of a VM failed", "error", err) })
			}
		})
	})
	panicked, err := e.awaitEnd(ctx, m)
	if err != nil {
		return err
	}
	switch code := e.code(); {
	case s.command.kill.Load() == s.id:
		return m.Exit(ctx, killedCode)
	case panicked:
		return m.Exit(ctx, crashedCode)
	case code == nil:
		return m.Exit(ctx, interruptedCode)
	default:
		return m.Exit(ctx, int(*code))
	}
}

const (
	// listenPoll is the interval at which the agent checks whether a command that must stop has begun.
	listenPoll = 500 * time.Millisecond
	// buttonPause is the time between two presses of the power button. A guest that shuts down ignores the next press.
	buttonPause = 5 * time.Second
)

// forwardStop waits for [VM.shutDown], and sends the stop signal once. While no command runs, it presses the power
// button again and again, because a guest that boots misses it. A command still gets the signal when it begins.
func (s *supervisor) forwardStop(ctx context.Context, e Exit) {
	if s.command.stopChanged.waitWhile(ctx, func() bool { return s.command.stop.Load() != s.id }); ctx.Err() != nil {
		return
	}
	var pressed time.Time
	var warn sync.Once // the guest can cause the errors
	hasCommand := s.command.exists.Load()
	if !hasCommand {
		pressed = time.Now() // by shutDown
	}
	for {
		var sent bool
		var err error
		if hasCommand {
			sent, err = s.signalCommand(ctx, e)
		}
		if sent {
			return
		}
		if err == nil && time.Since(pressed) >= buttonPause {
			if err = PressPowerButton(ctx, s.machine.Dir.Path(vmspec.Monitor)); err == nil {
				pressed = time.Now()
			}
		}
		if !timeutil.Sleep(ctx, listenPoll) {
			return
		}
		if err != nil {
			warn.Do(func() { s.machine.Log.Warn("stopping VM failed, retrying", "error", err) })
		}
	}
}

// signalCommand sends the stop signal, and reports whether the command has begun.
func (s *supervisor) signalCommand(ctx context.Context, e Exit) (sent bool, err error) {
	if listens, err := s.guestListens(ctx); err != nil {
		return false, err
	} else if listens {
		err = e.send(ctx, "signal "+s.stopSignal())
		return err == nil, err
	}
	return s.guest.Signal(ctx, signalNumber(s.stopSignal()))
}

// signalNumber returns the number of a value of [supervisor.stopSignal]. The real-time signals are glibc's, as in
// Docker.
func signalNumber(name string) int {
	for prefix, first := range map[string]int{"RTMIN": 34, "RTMAX": 64} {
		if rest, ok := strings.CutPrefix(name, prefix); ok {
			offset, _ := strconv.Atoi(rest) // 0 if there is none
			return first + offset
		}
	}
	aliases := map[string]unix.Signal{"CLD": unix.SIGCHLD, "IOT": unix.SIGABRT, "POLL": unix.SIGIO}
	return int(cmp.Or(unix.SignalNum("SIG"+name), aliases[name], unix.SIGTERM))
}

// stopSignal returns the container's stop signal as the shell's kill names it.
func (s *supervisor) stopSignal() string {
	var c podspec.Container
	_ = json.Unmarshal(s.lifecycle, &c) // package lifecycle reports the error
	return strings.TrimPrefix(cmp.Or(c.StopSignal, "SIGTERM"), "SIG")
}

// guestListens reports whether guest/run.sh waits for the stop signal.
func (s *supervisor) guestListens(ctx context.Context) (bool, error) {
	const (
		lineControl  = 0x2fb // a register of the second 16550 UART
		relevant     = 0x8f  // the bits for the divisor latch, parity, stop bits and word length
		eightNoneTwo = 0x07
	)
	value, err := monitor.Text(s.machine.Dir.Path(vmspec.Monitor)).ReadPort(ctx, lineControl)
	return value&relevant == eightNoneTwo, err
}
