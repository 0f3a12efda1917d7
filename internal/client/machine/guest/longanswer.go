package guest

import (
	"context"
	"net"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/share"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/tenant"
)

// shortAnswer is how much of a guest agent's answer needs no turn.
const shortAnswer = 1 << 20

// longAnswers makes the longer ones take turns. A guest chooses the length, and parsing takes four times as much.
var longAnswers = share.NewSemaphore(1, 1)

// answer reads from a guest agent. Call end after the answer is parsed.
type answer struct {
	net.Conn
	ctx     context.Context
	read    int
	release func()
}

func (a *answer) Read(p []byte) (n int, err error) {
	if a.read > shortAnswer && a.release == nil {
		if a.release, err = longAnswers.Acquire(a.ctx, tenant.Of(a.ctx), 1); err != nil {
			return 0, err
		}
		if err := a.SetDeadline(time.Now().Add(responseTimeout)); err != nil { // the wait was not the guest's fault
			return 0, err
		}
	}
	n, err = a.Conn.Read(p)
	a.read += n
	return n, err
}

func (a *answer) end() {
	if a.release != nil {
		a.release()
	}
}
