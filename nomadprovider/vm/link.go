package vm

import (
	"context"
	"errors"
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

// program returns the link to the guest program. p may be nil.
func (p *process) program() *link {
	if p == nil {
		return nil
	}
	return p.link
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
			return nil, nil, errNoResponse
		case <-ctx.Done():
			return nil, nil, ctx.Err()
		}
	}
}

// connectProgram keeps a session with the guest program until qemu ends. A guest can end each session at once, so there
// is at most one in a second, one event and one warning.
func (v *VM) connectProgram(p *process) {
	var announce, warn sync.Once
	for begun := (time.Time{}); timeutil.Sleep(p.Context(), time.Until(begun.Add(retryPause))); {
		begun = time.Now()
		port, err := monitor.Dial(p.Context(), v.path(guestapi.Socket))
		if err != nil {
			continue // qemu starts or ends
		}
		session, err := guestconn.Open(p.Context(), port, greetingTimeout)
		if err != nil {
			continue // the guest boots, or does not run the program
		}
		p.link.setSession(session)
		announce.Do(func() {
			v.events.Note(reasonGuestProgram, "Using the guest program, with version %d of its protocol", session.Version)
		})
		v.Changed() // an update of the files may be waiting
		<-session.Done()
		p.link.setSession(nil)
		if err := session.Err(); errors.Is(err, guestconn.ErrProtocol) {
			warn.Do(func() { v.log.Warn("session with guest program failed", "error", err) })
		}
	}
}

// watchPorts finds out whether the guest runs the program, whenever there is no session.
func (v *VM) watchPorts(p *process) {
	for p.Context().Err() == nil {
		if session, _, _ := p.link.state(); session == nil {
			// After an error, the next round tries again.
			_ = p.Do(p.Context(), machine.Check, func(ctx context.Context) error {
				if phase, err := p.Phase(ctx); err != nil || phase == machine.Waiting { // a memory may be about to be loaded
					return err
				}
				program, guestAgent, err := openPorts(ctx, p)
				if guestAgent && !program {
					v.announceGuestAgent(p)
				}
				return err
			})
		}
		var again <-chan time.Time
		session, absent, changed := p.link.state()
		if absent {
			again = time.After(absentPoll)
		} else if session == nil {
			again = time.After(retryPause)
		}
		select {
		case <-changed:
		case <-again:
		case <-p.Context().Done():
		}
	}
}
