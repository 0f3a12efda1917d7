package keeper

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/standin"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/fdsock"
)

// silenceLimit is how long gVisor may take to answer, as long as the guest of a VM pod.
const silenceLimit = time.Minute

// firstContainer is the keeper's line to [standin.Hold], which answers only while gVisor works.
type firstContainer struct {
	mu   sync.Mutex
	line fdsock.Socket
}

// loseAfter ends the keeper, unless its result is called in time.
func loseAfter(limit time.Duration, missing string) (stop func() bool) {
	return time.AfterFunc(limit, func() { lose(fmt.Sprintf("gVisor has not %s within %s", missing, limit)) }).Stop
}

// ask returns when gVisor has answered. If it hangs, the keeper ends.
func (f *firstContainer) ask(request byte, files ...*os.File) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	defer loseAfter(silenceLimit, "answered")()
	err := f.line.Send([]byte{request}, files...)
	if err == nil {
		_, err = io.ReadFull(f.line, make([]byte, 1))
	}
	return err
}

// open makes a request that has a socket of its own, and returns that after the answer.
func (f *firstContainer) open(request byte, number int, limit time.Duration) (_ *os.File, err error) {
	own, other, err := fdsock.Pair(unix.SOCK_STREAM)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			own.Close()
		}
	}()
	err = cmp.Or(binary.Write(own, binary.BigEndian, uint32(number)), f.ask(request, other.File))
	if err := cmp.Or(err, other.Close(), own.SetDeadline(time.Now().Add(limit))); err != nil {
		return nil, err
	}
	errno := make([]byte, 1)
	switch _, err := io.ReadFull(own, errno); {
	case errors.Is(err, unix.ECONNRESET):
		return nil, errors.New("the sandbox has ended, or was started by an earlier nomad-kubelet-runtime")
	case err != nil:
		return nil, err
	case errno[0] != 0:
		return nil, unix.Errno(errno[0])
	}
	return own.File, nil
}

// ping precedes each call of runsc for a running sandbox, so that no process waits for a gVisor that hangs.
func (f *firstContainer) ping() error { return f.ask(standin.Ping) }

// watch finds a gVisor that hangs while nobody calls it.
func (f *firstContainer) watch() {
	for f.ping() == nil { // after an error, gVisor is ending
		time.Sleep(silenceLimit / 3)
	}
}
