// Package kubemirror keeps a small part of each object of a kind, within a budget of memory for each namespace.
//
// An informer has no such bound. Of a namespace above its budget, a mirror keeps nothing, and lists it again after a
// change. It also lists again after each lost connection, because etcd may have been restored meanwhile.
package kubemirror

import (
	"context"
	"errors"
	"reflect"
	"sync"

	"github.com/hashicorp/go-hclog"
	"k8s.io/client-go/rest"
)

// ErrStale is for users of mirrors that have got no events for too long.
var ErrStale = errors.New("no contact with the API server")

// Mirror has a part P of each object O, such as corev1.Pod. Set the exported fields, then call Run once.
type Mirror[O, P any] struct {
	Client                  rest.Interface
	Resource, FieldSelector string
	// Trim returns the part of an object, or nil, and its bytes.
	Trim func(*O) (*P, int)
	// Budget is the bytes for a namespace. An object without a namespace counts as a namespace of its own name.
	Budget int
	// Changed is called after a change. It must not block.
	Changed func()
	// Forbidden is optional. With it, a mirror that may not list the objects counts as empty. It is called once.
	Forbidden func(error)
	Log       hclog.Logger

	mu   sync.Mutex
	live bool
	// abort ends the current attempt to list and watch.
	abort context.CancelFunc
	// spaces is nil until the first list.
	spaces map[string]*space[P]
}

type state uint8

const (
	complete state = iota
	// exceeded is above the budget.
	exceeded
	// reloading gets objects from both a list and the watch.
	reloading
)

// space has the parts of one namespace.
type space[P any] struct {
	state state
	// changed is true if it may differ from its last list.
	changed bool
	items   map[string]item[P]
	bytes   int
}

// item has no part if the object is gone, or has none.
type item[P any] struct {
	part  *P
	bytes int
}

// itemBytes is the memory for an item in a map.
const itemBytes = 80

func (s *space[P]) put(name string, it item[P], budget int) {
	if s.state == exceeded {
		return
	}
	s.bytes -= s.items[name].bytes
	if delete(s.items, name); it.part != nil || s.state == reloading { // the list may still have a deleted object
		it.bytes += itemBytes + len(name)
		s.items[name] = it
		s.bytes += it.bytes
	}
	if s.bytes > budget {
		*s = space[P]{state: exceeded, changed: s.changed}
	}
}

func newSpace[P any](state state) *space[P] {
	return &space[P]{state: state, items: map[string]item[P]{}}
}

// Snapshot has the parts of all objects at one time.
type Snapshot[P any] struct {
	// Parts are by namespace. It is nil until the API server has answered.
	Parts map[string][]*P
	// Exceeded has the namespaces that are above the budget. They have no parts.
	Exceeded []string
	// Live is false while the mirror gets no events.
	Live bool
}

// Live is [Snapshot.Live].
func (m *Mirror[O, P]) Live() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.live
}

// Reconnect gives up a request that may hang. The mirror keeps its parts until it has a new list.
func (m *Mirror[O, P]) Reconnect() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.abort != nil {
		m.abort()
	}
}

// Snapshot returns the current parts, which nobody may change.
func (m *Mirror[O, P]) Snapshot() (out Snapshot[P]) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if out.Live = m.live; m.spaces != nil {
		out.Parts = make(map[string][]*P, len(m.spaces))
	}
	for namespace, s := range m.spaces {
		if s.state != complete {
			out.Exceeded = append(out.Exceeded, namespace)
			continue
		}
		parts := make([]*P, 0, len(s.items))
		for _, it := range s.items {
			parts = append(parts, it.part)
		}
		out.Parts[namespace] = parts
	}
	return out
}

func (m *Mirror[O, P]) apply(o *object, it item[P]) {
	namespace, name := o.space(), o.Metadata.Name
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.spaces[namespace]
	differs := s == nil && it.part != nil || s != nil && s.state == complete && !reflect.DeepEqual(s.items[name].part, it.part)
	if alone := o.Metadata.Namespace == ""; s == nil || alone {
		s, differs = newSpace[P](complete), differs || alone
		m.spaces[namespace] = s
	}
	s.changed = true
	if s.put(name, it, m.Budget); s.state == complete && len(s.items) == 0 {
		delete(m.spaces, namespace)
	}
	if differs {
		m.Changed()
	}
}
