// Package execstream serves exec so that a broken connection is an error for the caller.
//
// The result of a command is one JSON object on the error stream. client-go's SPDY client, which the API server also
// uses for kubectl's WebSockets, takes an empty error stream for a success. So this package sends the beginning of the
// object before the command starts. Wherever the connection then breaks, the caller has invalid JSON, and fails.
// cri-streaming cannot do that, because it hides the error stream.
package execstream

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/remotecommand"
	crirc "k8s.io/cri-streaming/pkg/streaming/remotecommand"
	"k8s.io/streaming/pkg/httpstream"
	"k8s.io/streaming/pkg/httpstream/spdy"
	"k8s.io/streaming/pkg/httpstream/wsstream"
	utilexec "k8s.io/utils/exec"
)

const (
	// opening replaces the first brace of the result. Callers ignore the field, but quote it if the rest is missing.
	opening = `{"incomplete":"the connection to the container broke before the command ended",`
	// linger is how long the caller gets to read the rest and to hang up. If this side closes first while input still
	// arrives, a proxy on the way can drop the end of the output.
	linger = time.Minute
)

// Command is a command in a container.
type Command struct {
	Executor  crirc.Executor
	Container string
	Argv      []string
	Options   *crirc.Options
	// Idle limits the time without traffic, and Creation the time until the caller has opened its streams.
	Idle, Creation time.Duration
}

// ServeHTTP runs the command.
func (c Command) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	const v4 = remotecommand.StreamProtocolV4Name
	// Older protocols have no JSON. WebSocket clients decode each message by itself, and see a missing close frame.
	if wsstream.IsWebSocketRequest(r) || !slices.Contains(r.Header.Values(httpstream.HeaderProtocolVersion), v4) {
		crirc.ServeExec(w, r, c.Executor, "", "", c.Container, c.Argv, c.Options, c.Idle, c.Creation,
			remotecommand.SupportedStreamingProtocols)
		return
	}
	w.Header().Set(httpstream.HeaderProtocolVersion, v4)
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	opened := make(chan httpstream.Stream)
	conn := spdy.NewResponseUpgrader().UpgradeResponse(w, r, func(s httpstream.Stream, replied <-chan struct{}) error {
		go func() {
			<-replied
			select {
			case opened <- s:
			case <-ctx.Done():
			}
		}()
		return nil
	})
	if conn == nil {
		return // the upgrader has answered
	}
	defer conn.Close()
	conn.SetIdleTimeout(c.Idle)
	if streams := c.await(ctx, opened); streams != nil && c.run(ctx, streams) == nil {
		select {
		case <-conn.CloseChan():
		case <-ctx.Done():
		case <-time.After(linger):
		}
	}
}

// await returns the streams by their type, or nil if the caller does not open all that it has asked for.
func (c Command) await(ctx context.Context, opened <-chan httpstream.Stream) map[string]httpstream.Stream {
	streams, timeout := map[string]httpstream.Stream{}, time.After(c.Creation)
	for kind, wanted := range map[string]bool{
		corev1.StreamTypeError: true, corev1.StreamTypeStdin: c.Options.Stdin, corev1.StreamTypeStdout: c.Options.Stdout,
		corev1.StreamTypeStderr: c.Options.Stderr, corev1.StreamTypeResize: c.Options.TTY,
	} {
		for wanted && streams[kind] == nil {
			select {
			case s := <-opened:
				streams[s.Headers().Get(corev1.StreamType)] = s
			case <-timeout:
				return nil
			case <-ctx.Done():
				return nil
			}
		}
	}
	return streams
}

// run runs the command, sends its result, and ends all streams. It fails only if the connection does.
func (c Command) run(ctx context.Context, streams map[string]httpstream.Stream) error {
	if _, err := io.WriteString(streams[corev1.StreamTypeError], opening); err != nil {
		return err
	}
	result, err := json.Marshal(status(c.Executor.ExecInContainer(ctx, "", "", c.Container, c.Argv,
		streams[corev1.StreamTypeStdin], streams[corev1.StreamTypeStdout], streams[corev1.StreamTypeStderr],
		c.Options.TTY, sizes(ctx, streams[corev1.StreamTypeResize]), 0)))
	if err == nil {
		_, err = streams[corev1.StreamTypeError].Write(result[1:])
	}
	for _, s := range streams {
		err = errors.Join(err, s.Reset()) // also discards further input
	}
	return err
}

// sizes returns the changes of the terminal's size. stream may be nil.
func sizes(ctx context.Context, stream io.Reader) <-chan crirc.TerminalSize {
	if stream == nil {
		return nil
	}
	out := make(chan crirc.TerminalSize)
	go func() {
		defer close(out)
		var size crirc.TerminalSize
		for dec := json.NewDecoder(stream); dec.Decode(&size) == nil; {
			select {
			case out <- size:
			case <-ctx.Done():
				return
			}
		}
	}()
	return out
}

// status returns the result of a command as a kubelet reports it.
func status(err error) metav1.Status {
	if err == nil {
		return metav1.Status{Status: metav1.StatusSuccess}
	}
	exit, ok := errors.AsType[utilexec.ExitError](err)
	if !ok {
		return apierrors.NewInternalError(fmt.Errorf("error executing command in container: %w", err)).Status()
	}
	code := metav1.StatusCause{Type: remotecommand.ExitCodeCauseType, Message: strconv.Itoa(exit.ExitStatus())}
	return metav1.Status{
		Status: metav1.StatusFailure, Reason: remotecommand.NonZeroExitCodeReason, Message: exit.Error(),
		Details: &metav1.StatusDetails{Causes: []metav1.StatusCause{code}},
	}
}
