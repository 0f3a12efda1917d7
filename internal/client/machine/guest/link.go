package guest

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/guestconn"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
)

const (
	// greetingTimeout is how long a greeting waits in the port for the guest program, before the agent sends another.
	greetingTimeout = time.Minute
	// absentPoll is the interval at which the agent looks for qemu-guest-agent in a guest without the program.
	absentPoll = 30 * time.Second
)

// A link is the connection to the guest program in one qemu process. It is nil for a VM without the program's port.
type link struct {
	mu      sync.Mutex
	session *guestconn.Conn
	// absent is true if the guest had not opened the port at the last check. If it is false without a session, the
	// program may be about to answer.
	absent bool
	// changed is closed and replaced at each change.
	changed chan struct{}
}

func (l *link) state() (session *guestconn.Conn, absent bool, changed <-chan struct{}) {
	if l == nil {
		return nil, true, nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.session, l.absent, l.changed
}

func (l *link) setSession(session *guestconn.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.session, l.absent = session, false
	l.announce()
}

func (l *link) setAbsent(absent bool) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.session == nil && l.absent != absent {
		l.absent = absent
		l.announce()
	}
}

func (l *link) announce() {
	close(l.changed)
	l.changed = make(chan struct{})
}

// await returns the session, or nil if the guest does not run the program. It waits while that is unknown.
func (l *link) await(ctx context.Context) (_ *guestconn.Conn, changed <-chan struct{}, _ error) {
	for timeout := time.After(responseTimeout); ; {
		session, absent, changed := l.state()
		if session != nil || absent {
			return session, changed, nil
		}
		select {
		case <-changed:
		case <-timeout:
			return nil, nil, ErrNoResponse
		case <-ctx.Done():
			return nil, nil, ctx.Err()
		}
	}
}

// connectProgram keeps a session with the guest program until qemu ends. A guest can end each session at once, so there
// is at most one in a second, one event and one warning.
func (g *Guest) connectProgram(connected func()) {
	var announce, warn sync.Once
	for begun := (time.Time{}); timeutil.Sleep(g.machine.Context(), time.Until(begun.Add(retryPause))); {
		begun = time.Now()
		port, err := monitor.Dial(g.machine.Context(), g.machine.Dir.Path(guestapi.Socket))
		if err != nil {
			continue // qemu starts or ends
		}
		session, err := g.greet(port)
		if err != nil {
			continue // the guest boots, or does not run the program
		}
		g.link.setSession(session)
		announce.Do(func() {
			g.machine.Events.Note(reasonGuestProgram, "Using the guest program, with version %d of its protocol",
				session.Version)
		})
		connected()
		<-session.Done()
		g.link.setSession(nil)
		if err := session.Err(); errors.Is(err, guestconn.ErrProtocol) {
			warn.Do(func() { g.machine.Log.Warn("session with guest program failed", "error", err) })
		}
	}
}

// greet opens a session. While the guest has not opened the port, the greeting waits there on the same connection.
func (g *Guest) greet(port net.Conn) (*guestconn.Conn, error) {
	const forever = 100_000 * time.Hour
	waiting, cancel := context.WithCancel(g.machine.Context())
	defer cancel()
	go func() {
		for timeutil.Sleep(waiting, greetingTimeout) {
			if _, absent, _ := g.link.state(); !absent {
				port.Close()
			}
		}
	}()
	return guestconn.Open(g.machine.Context(), port, forever)
}

// watchPorts finds out whether the guest runs the program, whenever there is no session.
func (g *Guest) watchPorts() {
	for g.machine.Context().Err() == nil {
		if session, _, _ := g.link.state(); session == nil {
			// After an error, the next round tries again.
			_ = g.machine.Do(g.machine.Context(), machine.Check, func(ctx context.Context) error {
				phase, err := g.machine.Phase(ctx)
				if err != nil || phase == machine.Waiting { // a memory may be about to be loaded
					return err
				}
				program, guestAgent, err := g.openPorts(ctx)
				if guestAgent && !program {
					g.announceGuestAgent()
				}
				return err
			})
		}
		var again <-chan time.Time
		session, absent, changed := g.link.state()
		if absent {
			again = time.After(absentPoll)
		} else if session == nil {
			again = time.After(retryPause)
		}
		select {
		case <-changed:
		case <-again:
		case <-g.machine.Context().Done():
		}
	}
}
