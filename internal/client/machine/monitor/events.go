package monitor

import (
	"context"
	"slices"
	"sync"

	"golang.org/x/time/rate"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
)

// An Event is the name of an event of qemu. Only these are kept.
type Event string

const (
	Stopped    Event = "STOP"
	FellAsleep Event = "SUSPEND"
	WasReset   Event = "RESET"
	PoweredOff Event = "SHUTDOWN"
	Crashed    Event = "GUEST_PANICKED"
	JobChanged Event = "JOB_STATUS_CHANGE"
)

// events has no queue: it counts events, and a watcher then asks qemu for the state.
type events struct {
	mu       sync.Mutex
	counts   map[Event]int
	watchers map[chan struct{}][]Event
}

func newEvents() events {
	return events{
		counts:   map[Event]int{Stopped: 0, FellAsleep: 0, WasReset: 0, PoweredOff: 0, Crashed: 0, JobChanged: 0},
		watchers: map[chan struct{}][]Event{},
	}
}

// add takes a message that is no answer.
func (e *events) add(event Event) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if _, kept := e.counts[event]; kept {
		e.counts[event]++
	}
	for watcher, wanted := range e.watchers {
		if slices.Contains(wanted, event) {
			wake(watcher)
		}
	}
}

func (e *events) wakeAll() {
	e.mu.Lock()
	defer e.mu.Unlock()
	for watcher := range e.watchers {
		wake(watcher)
	}
}

func wake(watcher chan<- struct{}) {
	select {
	case watcher <- struct{}{}:
	default:
	}
}

// Count returns how often qemu has sent an event.
func (m Monitor) Count(event Event) int {
	m.events.mu.Lock()
	defer m.events.mu.Unlock()
	return m.events.counts[event]
}

// Watch returns a channel that gets a value after one of the events, and after the loss of the connection. Ask qemu
// after this call and after each value, because only a request connects.
func (m Monitor) Watch(events ...Event) (changed <-chan struct{}, stop func()) {
	watcher := make(chan struct{}, 1)
	m.events.mu.Lock()
	defer m.events.mu.Unlock()
	m.events.watchers[watcher] = events
	return watcher, func() {
		m.events.mu.Lock()
		defer m.events.mu.Unlock()
		delete(m.events.watchers, watcher)
	}
}

// Await calls done, and again after each of the events, until it returns true or an error.
func (m Monitor) Await(ctx context.Context, done func() (bool, error), events ...Event) error {
	changed, stop := m.Watch(events...)
	defer stop()
	for calls := rate.NewLimiter(10, 10); timeutil.Sleep(ctx, calls.Reserve().Delay()); { // a guest can cause events
		if is, err := done(); is || err != nil {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return m.cause(ctx)
		}
	}
	return m.cause(ctx)
}
