package volumeops

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// patience is how long a request waits for what normally takes a moment.
const patience = 30 * time.Second

// A session serves one request of the command.
type session struct {
	*Service
	volumeapi.Request
	user User
	conn *volumeapi.Conn
	// meter is nil unless a copy runs.
	meter atomic.Pointer[meter]
	// reported has the names of the volumes whose move the result tells of.
	reported []string
}

// Serve serves one request, and closes the connection.
func (s *Service) Serve(conn net.Conn, user User) {
	idle := &idleConn{Conn: conn}
	c := &session{Service: s, user: user, conn: volumeapi.NewConn(s.term, idle, "")}
	defer c.conn.Close()
	silent := time.AfterFunc(patience, c.conn.Close)
	m, err := c.conn.Next()
	if silent.Stop(); err != nil || m.Request == nil {
		return
	}
	c.Request, idle.sends = *m.Request, m.Request.Verb == volumeapi.Import
	ctx, cancel := context.WithCancel(s.term)
	defer cancel()
	go c.showProgress(ctx, cancel)
	var seen atomic.Bool
	if c.Verb != volumeapi.Import {
		go func() { _, err := c.conn.Wait(); seen.Store(err == nil); cancel() }()
	}
	result, err := c.do(ctx)
	s.Log.Info("served the command volume", "user", user.Name(), "verb", c.Verb, "namespace", c.Namespace,
		"claims", c.Claims, "from", c.From, "error", err)
	// The command hangs up first. Otherwise, a reset of the connection could overtake the result.
	silent.Reset(patience)
	defer silent.Stop()
	_ = c.conn.Finish(result, err)
	if <-ctx.Done(); seen.Load() {
		c.forgetReported()
	}
}

func (c *session) do(ctx context.Context) (r volumeapi.Result, err error) {
	verb := map[volumeapi.Verb]func(context.Context) (volumeapi.Result, error){
		volumeapi.List: c.list, volumeapi.Move: c.move, volumeapi.Export: c.export, volumeapi.Import: c.fill,
		volumeapi.Adopt: c.adopt, volumeapi.AcceptDisk: c.acceptDisk,
	}[c.Verb]
	switch {
	case verb == nil:
		return r, fmt.Errorf("nomad-kubelet does not know the command %.20q: upgrade it", c.Verb)
	case len(c.Claims) > 0 && c.Namespace == "":
		return r, errors.New("the name of a claim needs a namespace: set --namespace")
	case len(c.Claims) != 1 && c.Verb == volumeapi.Import, len(c.Claims) == 0 && c.Verb == volumeapi.Export,
		len(c.Claims) == 0 && c.From == "" && c.Verb == volumeapi.Move:
		return r, errors.New("name one claim")
	}
	// This comes first, so that no error tells about a claim of others.
	names := c.Claims
	if len(names) == 0 {
		names = []string{""}
	}
	for _, name := range names {
		if err := c.user.May(ctx, c.Verb, c.key(name)); err != nil {
			return r, err
		}
	}
	release, ok := c.sessions.TryAcquire(c.Namespace, 1)
	if !ok {
		return r, fmt.Errorf("the limit is %d commands at once for a namespace, and %d for all: try again later",
			maxSessionsEach, maxSessions)
	}
	defer release()
	if !closedWithin(ctx, patience, c.started) {
		return r, errStarting
	}
	c.Clients.DropPurged(ctx) // the user may have declared a client gone a moment ago
	return verb(ctx)
}

func (c *session) key(claim string) types.NamespacedName {
	return types.NamespacedName{Namespace: c.Namespace, Name: claim}
}

// tell ignores errors, because a lost connection ends the context of the session.
func (c *session) tell(m volumeapi.Message) { _ = c.conn.Send(m) }

func (c *session) note(format string, args ...any) {
	c.tell(volumeapi.Message{Note: fmt.Sprintf(format, args...)})
}

// showProgress also keeps proxies from closing an idle connection.
func (c *session) showProgress(ctx context.Context, lost func()) {
	defer lost()
	for timeutil.Sleep(ctx, time.Second) && c.conn.Send(volumeapi.Message{Progress: c.meter.Load().progress()}) == nil {
	}
}

// measure shows the progress of a copy until the result is called.
func (c *session) measure(v *volume) (_ *meter, end func()) {
	m := &meter{claim: v.key().String(), total: v.found.Bytes}
	c.meter.Store(m)
	c.tell(volumeapi.Message{Progress: m.progress()})
	return m, func() { c.meter.Store(nil) }
}
