package share

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func hold(t *testing.T, s *Semaphore, namespace string, slots int64) func() {
	t.Helper()
	release, ok := s.TryAcquire(namespace, slots)
	if !ok {
		t.Fatalf("%s does not get %d slots", namespace, slots)
	}
	return release
}

func TestShare(t *testing.T) {
	s := NewSemaphore(4, 3)
	release := hold(t, s, "a", 3)
	if _, ok := s.TryAcquire("a", 1); ok {
		t.Error("a has more than its share")
	}
	if _, err := s.Acquire(t.Context(), "b", 4); err == nil {
		t.Error("b has more than its share")
	}
	other := hold(t, s, "b", 1)
	if _, ok := s.TryAcquire("c", 1); ok {
		t.Error("more than all slots are held")
	}
	release()
	release()
	if other(); s.held != 0 || len(s.accounts) != 0 {
		t.Errorf("%d slots and %d namespaces are left", s.held, len(s.accounts))
	}
}

func TestOrder(t *testing.T) {
	for _, c := range []struct {
		name, busy, asking, want string
	}{
		{"turns", "", "aaaabbc", "abcabaa"},
		{"who holds least is first", "a", "aabbc", "bcbaa"},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := NewSemaphore(int64(1+len(c.busy)), 2)
			if c.busy != "" {
				hold(t, s, c.busy, 1)
			}
			open := hold(t, s, "gate", 1)
			var got strings.Builder
			var all sync.WaitGroup
			for _, namespace := range c.asking {
				all.Go(func() {
					release, _ := s.Acquire(t.Context(), string(namespace), 1)
					got.WriteRune(namespace)
					release()
				})
				synctest.Wait()
			}
			open()
			if all.Wait(); got.String() != c.want {
				t.Errorf("%s: got %s, want %s", c.name, &got, c.want)
			}
		})
	}
}

// A request that waits for its own share is in nobody's way. One that waits for common slots is, until it gives up.
func TestWaitingRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewSemaphore(4, 3)
		hold(t, s, "a", 2)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		wait := func(namespace string, slots int64) {
			if _, err := s.Acquire(ctx, namespace, slots); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s: got %v", namespace, err)
			}
		}
		go wait("a", 2)
		synctest.Wait()
		hold(t, s, "b", 1)()
		go wait("c", 3)
		synctest.Wait()
		begin := time.Now()
		if _, err := s.Acquire(t.Context(), "b", 1); err != nil || time.Since(begin) != time.Minute {
			t.Errorf("behind a large request: got %v after %s", err, time.Since(begin))
		}
	})
}
