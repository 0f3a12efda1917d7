package vm

import (
	"cmp"
	"context"
	"encoding/json"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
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

// commandState is what the agent wants from the container's command.
type commandState struct {
	exists atomic.Bool
	// stop and kill hold the [VM.socketID] of the qemu process that must end. stopChanged announces a new stop.
	stop, kill  atomic.Value
	stopChanged broadcast
}

// shutDown asks the guest to end: with the stop signal if it has a command, and otherwise with the power button.
func (v *VM) shutDown(ctx context.Context) error {
	v.command.stop.Store(v.socketID())
	v.command.stopChanged.announce()
	if !v.command.exists.Load() {
		return v.PressPowerButton(ctx)
	}
	_, err := v.killWaiting()
	return err
}

const (
	// listenPoll is the interval at which the agent checks whether a command that must stop has begun.
	listenPoll = 500 * time.Millisecond
	// buttonPause is the time between two presses of the power button. A guest that shuts down ignores the next press.
	buttonPause = 5 * time.Second
)

// forwardStop waits for [VM.shutDown], and sends the stop signal once. While no command runs, it presses the power button
// again and again, because a guest that boots misses it. A command still gets the signal when it begins.
func (v *VM) forwardStop(ctx context.Context, id string, e Exit) {
	if v.command.stopChanged.waitWhile(ctx, func() bool { return v.command.stop.Load() != id }); ctx.Err() != nil {
		return
	}
	var pressed time.Time
	var warn sync.Once // the guest can cause the errors
	hasCommand := v.command.exists.Load()
	if !hasCommand {
		pressed = time.Now() // by shutDown
	}
	for {
		var sent bool
		var err error
		if hasCommand {
			sent, err = v.signalCommand(ctx, e)
		}
		if sent {
			return
		}
		if err == nil && time.Since(pressed) >= buttonPause {
			if err = PressPowerButton(ctx, v.path(vmspec.Monitor)); err == nil {
				pressed = time.Now()
			}
		}
		if !timeutil.Sleep(ctx, listenPoll) {
			return
		}
		if err != nil {
			warn.Do(func() { v.log.Warn("stopping VM failed, retrying", "error", err) })
		}
	}
}

// signalCommand sends the stop signal, and reports whether the command has begun.
func (v *VM) signalCommand(ctx context.Context, e Exit) (sent bool, err error) {
	if listens, err := v.guestListens(ctx); err != nil {
		return false, err
	} else if listens {
		err = e.send(ctx, "signal "+v.stopSignal())
		return err == nil, err
	}
	session, _, _ := v.process.Load().program().await(ctx) // a program that does not answer is like none
	if session == nil {
		return false, ctx.Err()
	}
	return programWay{session}.signal(ctx, signalNumber(v.stopSignal()))
}

// signalNumber returns the number of a value of [VM.stopSignal]. The real-time signals are glibc's, as in Docker.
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
func (v *VM) stopSignal() string {
	var c podspec.Container
	_ = json.Unmarshal(v.record.Lifecycle, &c) // package lifecycle reports the error
	return strings.TrimPrefix(cmp.Or(c.StopSignal, "SIGTERM"), "SIG")
}

// guestListens reports whether guest/run.sh waits for the stop signal.
func (v *VM) guestListens(ctx context.Context) (bool, error) {
	const (
		lineControl  = 0x2fb // a register of the second 16550 UART
		relevant     = 0x8f  // the bits for the divisor latch, parity, stop bits and word length
		eightNoneTwo = 0x07
	)
	value, err := monitor.Text(v.path(vmspec.Monitor)).ReadPort(ctx, lineControl)
	return value&relevant == eightNoneTwo, err
}
