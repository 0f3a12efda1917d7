package monitor

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
)

const (
	// balloon is the device that reports the guest's memory statistics (hw/virtio/virtio-balloon.c, guest-stats).
	balloon = "/machine/peripheral/balloon"
	// balloonInterval is the interval in seconds at which qemu polls the guest for memory statistics.
	balloonInterval = 5
	// balloonTimeout is how long guestMemory waits for the first memory statistics of a guest.
	balloonTimeout = 2 * time.Second
)

// Memory is the guest's own report, in bytes.
type Memory struct{ Total, Available uint64 }

// GuestMemory returns what the guest reports through the virtio-balloon driver, or nil if it lacks this driver.
func (m Monitor) GuestMemory(ctx context.Context) (*Memory, error) {
	return guestMemory(ctx, func(line string) ([]byte, error) {
		output, err := m.text(ctx, line)
		return []byte(output), err
	})
}

// Inspect returns qemu's process ID, and [Monitor.GuestMemory].
func (t Text) Inspect(ctx context.Context) (pid int, m *Memory, err error) {
	conn, hangUp, err := t.dial(ctx)
	if err != nil {
		return 0, nil, err
	}
	defer hangUp()
	if pid, err = peer(conn); err != nil {
		return 0, nil, err
	}
	if err := awaitPrompt(conn); err != nil {
		return pid, nil, err
	}
	m, err = guestMemory(ctx, func(line string) ([]byte, error) { return runCommand(conn, line) })
	return pid, m, err
}

func guestMemory(ctx context.Context, run func(line string) ([]byte, error)) (*Memory, error) {
	poll := fmt.Sprintf("qom-set %s guest-stats-polling-interval %d", balloon, balloonInterval)
	if _, err := run(poll); err != nil {
		return nil, err
	}
	for end := time.Now().Add(balloonTimeout); ; {
		output, err := run("qom-get " + balloon + " guest-stats")
		if err != nil {
			return nil, err
		}
		m, ok, err := readBalloon(output)
		switch {
		case err != nil:
			return nil, err
		case ok:
			return &m, nil
		case time.Now().After(end):
			return nil, nil
		}
		// Poll, because qemu sends no notification when the guest has responded.
		if !timeutil.Sleep(ctx, balloonTimeout/10) {
			return nil, ctx.Err()
		}
	}
}

// peer returns the ID of the process that listens on a Unix socket.
func peer(conn net.Conn) (int, error) {
	u, ok := conn.(*net.UnixConn)
	if !ok {
		return 0, fmt.Errorf("%T is not a Unix socket", conn)
	}
	raw, err := u.SyscallConn()
	if err != nil {
		return 0, err
	}
	var cred *unix.Ucred
	var optErr error
	err = raw.Control(func(fd uintptr) { cred, optErr = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) })
	if err = errors.Join(err, optErr); err != nil {
		return 0, fmt.Errorf("find the process of the VM: %w", err)
	}
	return int(cred.Pid), nil
}

// readBalloon parses the guest's statistics from the output of qom-get. ok is false if the guest has not reported them.
// qemu returns math.MaxUint64 for a missing value.
func readBalloon(output []byte) (m Memory, ok bool, err error) {
	at := bytes.IndexByte(output, '{')
	if at < 0 {
		return m, false, errors.New("the VM has no balloon device")
	}
	var stats struct {
		Stats struct {
			Total     uint64 `json:"stat-total-memory"`
			Available uint64 `json:"stat-available-memory"`
		} `json:"stats"`
		LastUpdate int64 `json:"last-update"`
	}
	if err := json.Unmarshal(bytes.TrimSuffix(output[at:], prompt), &stats); err != nil {
		return m, false, fmt.Errorf("read the VM's statistics: %w", err)
	}
	m = Memory{Total: stats.Stats.Total, Available: stats.Stats.Available}
	return m, stats.LastUpdate != 0 && m.Total != math.MaxUint64 && m.Available <= m.Total, nil
}
