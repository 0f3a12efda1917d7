// Package share divides what all namespaces use, so that no namespace can hold up the others.
package share

import (
	"container/list"
	"context"
	"fmt"
	"sync"
)

// Semaphore has slots, of which one namespace can hold only its share. A free slot goes to the waiting namespace that
// holds the fewest. Equal ones take turns, and the requests of a namespace keep their order. A slot can also represent
// an amount, such as a byte.
type Semaphore struct {
	total, each int64

	mu       sync.Mutex
	held     int64
	accounts map[string]*account // of the namespaces that hold or wait
	turn     uint64              // the last place in line that was given out
}

type account struct {
	held    int64
	waiting list.List // of *request
	turn    uint64
}

type request struct {
	slots   int64
	granted chan struct{}
}

// NewSemaphore returns a semaphore with total slots, and a share of each for one namespace. If both are equal, a
// namespace may use all slots, and the others wait only for the next one that it releases.
func NewSemaphore(total, each int64) *Semaphore {
	return &Semaphore{total: total, each: min(each, total), accounts: map[string]*account{}}
}

// Acquire waits for slots until ctx ends. It fails at once if they are more than a share. Calls of release after the
// first have no effect.
func (s *Semaphore) Acquire(ctx context.Context, namespace string, slots int64) (release func(), err error) {
	if slots < 0 || slots > s.each {
		return nil, fmt.Errorf("%d is outside of the share of a namespace, which is %d", slots, s.each)
	} else if err := ctx.Err(); err != nil {
		return nil, err
	}
	granted, leave := s.join(namespace, slots)
	select {
	case <-granted:
		return leave, nil
	case <-ctx.Done():
		leave()
		return nil, ctx.Err()
	}
}

// TryAcquire is like [Semaphore.Acquire], but does not wait.
func (s *Semaphore) TryAcquire(namespace string, slots int64) (release func(), ok bool) {
	if slots < 0 || slots > s.each {
		return nil, false
	}
	granted, leave := s.join(namespace, slots)
	select {
	case <-granted:
		return leave, true
	default:
		leave()
		return nil, false
	}
}

// join adds a request. leave withdraws it, or releases its slots.
func (s *Semaphore) join(namespace string, slots int64) (granted <-chan struct{}, leave func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.accounts[namespace]
	if a == nil {
		a = &account{}
		s.accounts[namespace] = a
	}
	if a.waiting.Len() == 0 {
		s.sendBack(a)
	}
	r := &request{slots, make(chan struct{})}
	place := a.waiting.PushBack(r)
	s.grant()
	return r.granted, sync.OnceFunc(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		select {
		case <-r.granted:
			a.held, s.held = a.held-slots, s.held-slots
		default:
			a.waiting.Remove(place)
		}
		if a.held == 0 && a.waiting.Len() == 0 && s.accounts[namespace] == a {
			delete(s.accounts, namespace)
		}
		s.grant()
	})
}

func (s *Semaphore) sendBack(a *account) {
	s.turn++
	a.turn = s.turn
}

// grant serves requests while the next one fits. Smaller ones do not pass it, or it might never get its slots.
func (s *Semaphore) grant() {
	for {
		var next *account
		for _, a := range s.accounts {
			if first := a.waiting.Front(); first == nil || a.held+first.Value.(*request).slots > s.each {
				continue
			}
			if next == nil || a.held < next.held || a.held == next.held && a.turn < next.turn {
				next = a
			}
		}
		if next == nil || s.held+next.waiting.Front().Value.(*request).slots > s.total {
			return
		}
		r := next.waiting.Remove(next.waiting.Front()).(*request)
		next.held, s.held = next.held+r.slots, s.held+r.slots
		s.sendBack(next)
		close(r.granted)
	}
}
