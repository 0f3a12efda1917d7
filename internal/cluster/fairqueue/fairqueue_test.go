package fairqueue

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func initial(item string) string { return item[:1] }

func TestOrder(t *testing.T) {
	for _, c := range []struct {
		name, items, want string
		// stays is in progress until the end.
		stays string
	}{
		{name: "turns", items: "a1 a2 a3 b1 b2 c1", want: "a1 b1 c1 a2 b2 a3"},
		{name: "the least busy is first", items: "a1 a2 b1 b2", stays: "a1", want: "a1 b1 b2 a2"},
		{name: "urgent", items: "a1 b1 c1 d1 a2! a3! d2!", want: "a2! a1 d2! b1 a3! c1 d1"},
	} {
		q := New(Options[string]{Namespace: initial, Urgent: func(item string) bool { return len(item) > 2 }})
		for item := range strings.FieldsSeq(c.items) {
			q.Add(item)
		}
		var got []string
		for q.Len() > 0 {
			item, _ := q.Get()
			if got = append(got, item); item != c.stays {
				q.Done(item)
			}
		}
		if q.ShutDown(); strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}

// The slow items of one namespace leave a worker for the others, and all of them are served.
func TestShareOfWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, begin := New(Options[string]{Namespace: initial, Share: 3}), time.Now()
		defer q.ShutDown()
		var took sync.Map
		for range 4 {
			go func() {
				for item, quit := q.Get(); !quit; item, quit = q.Get() {
					if initial(item) == "a" {
						time.Sleep(time.Minute)
					}
					took.Store(initial(item), time.Since(begin))
					q.Done(item)
				}
			}()
		}
		for i := range 30 {
			q.Add(fmt.Sprint("a", i))
		}
		q.AddAfter("b", time.Second)
		time.Sleep(time.Hour)
		for namespace, want := range map[string]time.Duration{"a": 10 * time.Minute, "b": time.Second} {
			if got, _ := took.Load(namespace); got != want {
				t.Errorf("namespace %s was done after %v, want %s", namespace, got, want)
			}
		}
	})
}
