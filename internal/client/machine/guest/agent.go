package guest

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strconv"
	"syscall"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/filelock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/guestconn"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
)

// guestCommand runs a command in a VM through the qemu guest agent (qga/qapi-schema.json) and returns its exit code.
// The guest agent gets the complete input before the command starts, and returns the complete output after the command
// has ended. If env is empty, the command has the environment of the guest agent. When ctx ends, the command is killed.
//
// It returns an error if the guest agent does not respond, or if the program does not exist.
func guestCommand(
	ctx context.Context, socket string, argv, env []string, in []byte, out, errOut io.Writer,
) (int, error) {
	a := Agent{Socket: socket}
	pid, err := a.exec(ctx, argv, env, in)
	if err != nil {
		return 0, err
	}
	for pause := minPoll; ; pause = min(2*pause, maxPoll) {
		var s execStatus
		if err := a.call(ctx, "guest-exec-status", map[string]any{"pid": pid}, &s); err != nil && ctx.Err() == nil {
			return 0, err
		}
		if s.Exited {
			return s.writeResult(out, errOut)
		}
		// Poll, because the guest agent sends no notification when a command exits.
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			killCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), responseTimeout)
			defer cancel()
			_, err := a.exec(killCtx, []string{"kill", "-9", strconv.Itoa(pid)}, nil, nil)
			return 0, errors.Join(ctx.Err(), err)
		}
	}
}

// exec starts a command and returns its process ID in the guest.
func (a Agent) exec(ctx context.Context, argv, env []string, in []byte) (pid int, err error) {
	request := map[string]any{"path": argv[0], "arg": argv[1:], "capture-output": true}
	if len(in) > 0 {
		request["input-data"] = in // encoding/json encodes it in base64, as the agent requires
	}
	if len(env) > 0 {
		request["env"] = env
	}
	var started struct {
		PID int `json:"pid"`
	}
	err = a.call(ctx, "guest-exec", request, &started)
	return started.PID, err
}

// The interval for polling the status of a command starts at minPoll and grows to maxPoll.
const (
	minPoll = 20 * time.Millisecond
	maxPoll = 500 * time.Millisecond
)

type execStatus struct {
	Exited       bool   `json:"exited"`
	ExitCode     *int   `json:"exitcode"`
	Signal       *int   `json:"signal"`
	Out          []byte `json:"out-data"`
	Err          []byte `json:"err-data"`
	OutTruncated bool   `json:"out-truncated"`
	ErrTruncated bool   `json:"err-truncated"`
}

// writeResult writes the output of a finished command, and returns the exit code. If a signal killed the command, the
// code is 128 plus the signal number, as in a shell.
func (s *execStatus) writeResult(out, errOut io.Writer) (code int, err error) {
	if _, err := out.Write(s.Out); err != nil {
		return 0, err
	}
	if _, err := errOut.Write(s.Err); err != nil {
		return 0, err
	}
	if s.OutTruncated || s.ErrTruncated {
		return 0, errors.New("the guest agent truncated the command's output to 16 MiB")
	}
	switch {
	case s.ExitCode != nil:
		return *s.ExitCode, nil
	case s.Signal != nil:
		return 128 + *s.Signal, nil
	}
	return 0, errors.New("the guest agent did not report the command's exit code")
}

// Agent is a client of the qemu guest agent, which runs inside a VM.
type Agent struct{ Socket string }

const (
	// responseTimeout is the base timeout of a request to the guest agent. Large requests get extra time; see minRate.
	responseTimeout = 10 * time.Second
	// minRate is the slowest expected transfer rate to the guest agent, in bytes per second.
	minRate = 256 << 10
)

// ping returns ErrNoResponse if the guest agent does not respond. It works even if commands are turned off.
func (a Agent) ping(ctx context.Context) error {
	return a.call(ctx, "guest-ping", map[string]any{}, &struct{}{})
}

// call connects, sends one request, reads the response, and disconnects. A permanent connection would block other
// callers, because qemu accepts only one connection at a time.
func (a Agent) call(ctx context.Context, command string, arguments, result any) error {
	lock, err := a.lock(ctx)
	if err != nil {
		return err
	}
	defer lock.Close()
	return a.callLocked(ctx, command, arguments, result)
}

// lock makes all other callers wait until the result is closed.
func (a Agent) lock(ctx context.Context) (io.Closer, error) {
	lock, err := filelock.Exclusive(ctx, a.Socket+".lock")
	if err != nil {
		return nil, fmt.Errorf("lock the guest agent's socket: %w", err)
	}
	return lock, nil
}

func (a Agent) callLocked(ctx context.Context, command string, arguments, result any) error {
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", a.Socket)
	if err != nil {
		return fmt.Errorf("connect to the guest agent's socket: %w", err)
	}
	defer conn.Close()
	unblock := context.AfterFunc(ctx, func() { conn.Close() })
	defer unblock()
	request, err := json.Marshal(map[string]any{"execute": command, "arguments": arguments})
	if err != nil {
		return err
	}
	timeout := responseTimeout + time.Duration(len(request)/minRate)*time.Second
	if err := conn.SetDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	in := &answer{Conn: conn, ctx: ctx}
	defer in.end()
	r := bufio.NewReader(in)
	if err := resync(conn, r); err != nil {
		return err
	}
	if _, err := conn.Write(append(request, '\n')); err != nil {
		return connectionError(err)
	}
	return receive(r, result)
}

// resync discards leftover responses from earlier connections. It sends the command guest-sync-delimited, and skips all
// data before the response. Only the response to this command starts with the delimiter byte (qga/qapi-schema.json).
func resync(w io.Writer, r *bufio.Reader) error {
	const delimiter = 0xff
	id := rand.Int64N(1 << 53)
	// The delimiter before the request makes the guest agent discard an incomplete earlier request.
	if _, err := fmt.Fprintf(w, "\xff{\"execute\":\"guest-sync-delimited\",\"arguments\":{\"id\":%d}}\n", id); err != nil {
		return connectionError(err)
	}
	for {
		if _, err := r.ReadSlice(delimiter); errors.Is(err, bufio.ErrBufferFull) {
			continue
		} else if err != nil {
			return connectionError(err)
		}
		var got int64
		if err := receive(r, &got); err == nil && got == id {
			return nil
		}
	}
}

// The limits for what a guest agent sends, in bytes.
const (
	maxResponse = 64 << 10
	// maxOutputResponse has room for the two streams of a command, each 16 MiB in base64.
	maxOutputResponse = 43 << 20
	// maxGuestError limits a guest's text in an error, which can become an event.
	maxGuestError = guestapi.MaxError
)

// readLine reads a line of at most limit bytes.
func readLine(r *bufio.Reader, limit int) ([]byte, error) {
	var parts [][]byte
	for size := 0; ; {
		part, err := r.ReadSlice('\n')
		if size += len(part); size > limit {
			return nil, fmt.Errorf("the guest agent's response is longer than %d KiB", limit>>10)
		}
		if parts = append(parts, bytes.Clone(part)); !errors.Is(err, bufio.ErrBufferFull) {
			return bytes.Join(parts, nil), err
		}
	}
}

func receive(r *bufio.Reader, result any) error {
	limit := maxResponse
	if _, hasOutput := result.(*execStatus); hasOutput {
		limit = maxOutputResponse
	}
	line, err := readLine(r, limit)
	if err != nil {
		return connectionError(err)
	}
	var response struct {
		Return json.RawMessage `json:"return"`
		Error  *struct {
			Desc string `json:"desc"`
		} `json:"error"`
	}
	if err := json.Unmarshal(bytes.TrimSpace(line), &response); err != nil {
		return fmt.Errorf("parse the guest agent's response: %w", err)
	}
	if response.Error != nil {
		return guestconn.NewRefusal(response.Error.Desc)
	}
	if err := json.Unmarshal(response.Return, result); err != nil {
		return fmt.Errorf("parse the guest agent's result: %.*s", maxGuestError, err.Error()) // it can quote a number
	}
	return nil
}

// connectionError returns ErrNoResponse for a timeout or a closed connection, and other errors unchanged.
func connectionError(err error) error {
	if isTimeout(err) || errors.Is(err, io.EOF) || errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET) {
		return ErrNoResponse
	}
	return err
}

func isTimeout(err error) bool {
	var t net.Error
	return errors.As(err, &t) && t.Timeout()
}
