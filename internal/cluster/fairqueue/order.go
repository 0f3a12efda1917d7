package fairqueue

import (
	"container/list"
	"sync"
)

// order implements workqueue.Queue.
type order[T comparable] struct {
	Options[T]

	mu         sync.Mutex
	fast, slow lane[T]
	wasFast    bool
	// taken has the namespaces of the items in progress, and busy their number for each namespace.
	taken map[T]string
	busy  map[string]int
}

// A lane has the namespaces with waiting items, in the order of their turns.
type lane[T comparable] struct {
	turns list.List // of *line[T]
	lines map[string]*line[T]
	items int
}

type line[T comparable] struct {
	namespace string
	items     []T
}

func newOrder[T comparable](o Options[T]) *order[T] {
	return &order[T]{
		Options: o, taken: map[T]string{}, busy: map[string]int{},
		fast: lane[T]{lines: map[string]*line[T]{}}, slow: lane[T]{lines: map[string]*line[T]{}},
	}
}

func (o *order[T]) Touch(T) {}

func (o *order[T]) Push(item T) {
	namespace, l := o.Namespace(item), &o.slow
	if o.Urgent != nil && o.Urgent(item) {
		l = &o.fast
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	own := l.lines[namespace]
	if own == nil {
		own = &line[T]{namespace: namespace}
		l.lines[namespace] = own
		l.turns.PushBack(own)
	}
	own.items, l.items = append(own.items, item), l.items+1
}

func (o *order[T]) Len() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.available(&o.fast) + o.available(&o.slow)
}

// available counts the items of the namespaces that are below their share.
func (o *order[T]) available(l *lane[T]) int {
	n := l.items
	for namespace, busy := range o.busy {
		if own := l.lines[namespace]; own != nil && busy >= o.Share {
			n -= len(own.items)
		}
	}
	return n
}

func (o *order[T]) Pop() T {
	o.mu.Lock()
	defer o.mu.Unlock()
	l := &o.slow
	if o.wasFast = o.available(&o.slow) == 0 || o.available(&o.fast) > 0 && !o.wasFast; o.wasFast {
		l = &o.fast
	}
	var next *list.Element
	for e, least := l.turns.Front(), o.Share; e != nil && least > 0; e = e.Next() {
		if busy := o.busy[e.Value.(*line[T]).namespace]; busy < least {
			next, least = e, busy
		}
	}
	own := next.Value.(*line[T])
	item := own.items[0]
	clear(own.items[:1])
	if own.items, l.items = own.items[1:], l.items-1; len(own.items) > 0 {
		l.turns.MoveToBack(next)
	} else {
		l.turns.Remove(next)
		delete(l.lines, own.namespace)
	}
	o.taken[item] = own.namespace
	o.busy[own.namespace]++
	return item
}

func (o *order[T]) done(item T) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if namespace, ok := o.taken[item]; ok {
		delete(o.taken, item)
		if o.busy[namespace]--; o.busy[namespace] == 0 {
			delete(o.busy, namespace)
		}
	}
}
