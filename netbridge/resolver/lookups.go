package resolver

import (
	"context"
	"net/netip"
	"sync"
)

// An asker is one query on its way through the zones.
type asker struct {
	caller netip.Addr
	// ticket is nil if the query must not wait. It then gets only what the cache has.
	ticket *ticket
	// heldBack says that a server should have been asked, and was not.
	heldBack bool
	joined   []*lookup
}

type lookupKey struct {
	question question
	servers  string
}

// A lookup asks the servers one question, for all askers that have it. It runs while any of them has its ticket. So the
// quota of queries also limits the lookups, and a caller that loses its ticket takes nothing from the others.
type lookup struct {
	key    lookupKey
	ctx    context.Context
	cancel context.CancelFunc
	// done is closed at the end. result is then the answer, or nil.
	done   chan struct{}
	result *response

	askers map[*asker]struct{}
	// reserved is the size of the answer, if that is large.
	reserved int
}

// lookups has the running lookups.
type lookups struct {
	mu      sync.Mutex
	running map[lookupKey]*lookup
}

// join adds an asker to a lookup. If none is running, it passes a new one to start, or returns nil without start. The
// asker must call finish.
func (s *lookups) join(key lookupKey, by *asker, start func(*lookup)) *lookup {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.running[key]
	if l == nil {
		if start == nil {
			return nil
		}
		l = &lookup{key: key, done: make(chan struct{}), askers: map[*asker]struct{}{}}
		l.ctx, l.cancel = context.WithCancel(context.Background())
		if s.running == nil {
			s.running = map[lookupKey]*lookup{}
		}
		s.running[key] = l
		start(l)
	}
	l.askers[by] = struct{}{}
	by.joined = append(by.joined, l)
	if l.reserved > 0 {
		by.ticket.hold(l.reserved)
	}
	return l
}

// reserve counts a large answer for each asker, before it is read. If none has room, it stops the lookup.
func (s *lookups) reserve(l *lookup, bytes int) (ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l.reserved = bytes
	for by := range l.askers {
		ok = by.ticket.hold(bytes) || ok
	}
	if !ok {
		s.stop(l)
	}
	return ok
}

func (s *lookups) callers(l *lookup) (callers []netip.Addr) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for by := range l.askers {
		callers = append(callers, by.caller)
	}
	return callers
}

// finish returns when the asker's lookups have ended, or when it has lost its ticket.
func (s *lookups) finish(by *asker) {
	for _, l := range by.joined {
		select {
		case <-l.done:
		case <-by.ticket.ctx.Done():
		}
		s.leave(l, by)
	}
}

func (s *lookups) leave(l *lookup, by *asker) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if delete(l.askers, by); len(l.askers) == 0 {
		s.stop(l)
	}
}

// end publishes the result.
func (s *lookups) end(l *lookup) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stop(l)
	close(l.done)
}

func (s *lookups) stop(l *lookup) {
	l.cancel()
	if s.running[l.key] == l {
		delete(s.running, l.key)
	}
}
