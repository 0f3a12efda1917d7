package vm

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/translate/podspec"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// The agent sends the stop signal to guest/run.sh through the second serial port, so a guest needs no guest agent.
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
	stopChanged chan struct{}
}

// shutDown asks the guest to end: with the stop signal if it has a command, and otherwise with the power button.
func (v *VM) shutDown(ctx context.Context) error {
	v.command.stop.Store(v.socketID())
	select {
	case v.command.stopChanged <- struct{}{}:
	default:
	}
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
	for v.command.stop.Load() != id {
		select {
		case <-v.command.stopChanged:
		case <-ctx.Done():
			return
		}
	}
	var pressed time.Time
	hasCommand := v.command.exists.Load()
	if !hasCommand {
		pressed = time.Now() // by shutDown
	}
	for {
		var listens bool
		var err error
		if hasCommand {
			listens, err = v.guestListens(ctx)
		}
		if listens {
			if err = e.send(ctx, "signal "+v.stopSignal()); err == nil {
				return
			}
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
			v.log.Warn("stopping VM failed, retrying", "error", err)
		}
	}
}

// stopSignal returns the container's stop signal as the shell's kill names it.
func (v *VM) stopSignal() string {
	var c podspec.Container
	_ = json.Unmarshal(v.record.Lifecycle, &c) // package lifecycle reports the error
	return strings.TrimPrefix(cmp.Or(c.StopSignal, "SIGTERM"), "SIG")
}

// portValue matches the monitor's answer to the command "i".
var portValue = regexp.MustCompile(`\] = 0x([0-9a-f]{2})\b`)

// guestListens reports whether guest/run.sh waits for the stop signal.
func (v *VM) guestListens(ctx context.Context) (bool, error) {
	const (
		readLineControl = "i /b 0x2fb" // a register of the second 16550 UART
		relevant        = 0x8f         // the bits for the divisor latch, parity, stop bits and word length
		eightNoneTwo    = 0x07
	)
	conn, err := dial(ctx, v.path(vmspec.Monitor))
	if err != nil {
		return false, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if err := awaitPrompt(conn); err != nil {
		return false, err
	}
	output, err := runCommand(conn, readLineControl)
	match := portValue.FindSubmatch(output)
	if match == nil {
		return false, cmp.Or(err, fmt.Errorf("unexpected answer of the VM's monitor: %q", output))
	}
	value, err := strconv.ParseUint(string(match[1]), 16, 8)
	return value&relevant == eightNoneTwo, err
}
