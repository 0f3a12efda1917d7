// Package kubemirror keeps a small part of each object of a kind, within a budget of memory for each namespace.
//
// An informer has no such bound. Of a namespace above its budget, a mirror keeps nothing, and lists it again after a
// change.
package kubemirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
)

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

	mu sync.Mutex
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

func (m *Mirror[O, P]) trim(object *O) (it item[P]) {
	it.part, it.bytes = m.Trim(object)
	return it
}

func namesOf(object any) (namespace, name string) {
	meta := object.(metav1.Object)
	return cmp.Or(meta.GetNamespace(), meta.GetName()), meta.GetName()
}

// Snapshot has the parts of all objects at one time.
type Snapshot[P any] struct {
	// Parts are by namespace. It is nil until the API server has answered.
	Parts map[string][]*P
	// Exceeded has the namespaces that are above the budget. They have no parts.
	Exceeded []string
}

// Snapshot returns the current parts, which nobody may change.
func (m *Mirror[O, P]) Snapshot() (out Snapshot[P]) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.spaces != nil {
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

// Run follows the objects until ctx ends.
func (m *Mirror[O, P]) Run(ctx context.Context) {
	source := listFirst{&cache.ListWatch{
		ListWithContextFunc: func(_ context.Context, o metav1.ListOptions) (runtime.Object, error) {
			return m.replace(ctx, o.ResourceVersion)
		},
		WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
			o.Watch = true
			return m.request(o).UseProtobufAsDefault().Watch(ctx)
		},
	}}
	go cache.NewReflector(source, new(O), store[O, P]{m}, 0).RunWithContext(ctx)
	for timeutil.Sleep(ctx, time.Second) {
		began := time.Now()
		m.reloadOne(ctx)
		timeutil.Sleep(ctx, 10*time.Since(began)) // a namespace that keeps changing must not keep the API server busy
	}
}

// listFirst keeps the reflector from getting the list as a watch, which it would collect without a bound.
type listFirst struct{ *cache.ListWatch }

func (listFirst) IsWatchListSemanticsUnSupported() bool { return true }

func (m *Mirror[O, P]) request(o metav1.ListOptions) *rest.Request {
	o.FieldSelector = m.FieldSelector
	return m.Client.Get().Resource(m.Resource).VersionedParams(&o, scheme.ParameterCodec)
}

func (m *Mirror[O, P]) list(ctx context.Context, namespace, version string, each func(*O) error) (metav1.ListMeta, error) {
	body, err := m.request(metav1.ListOptions{ResourceVersion: version}).Namespace(namespace).
		SetHeader("Accept", runtime.ContentTypeJSON).Stream(ctx)
	if err != nil {
		return metav1.ListMeta{}, err
	}
	defer body.Close()
	meta, err := decodeList(body, each)
	if err != nil {
		err = fmt.Errorf("read the list of %s: %w", m.Resource, err)
	}
	return meta, err
}

// replace lists all objects. The reflector gets only the version of the list.
func (m *Mirror[O, P]) replace(ctx context.Context, version string) (*metav1.List, error) {
	spaces := map[string]*space[P]{}
	meta, err := m.list(ctx, metav1.NamespaceAll, version, func(object *O) error {
		namespace, name := namesOf(object)
		if spaces[namespace] == nil {
			spaces[namespace] = newSpace[P](complete)
		}
		if s := spaces[namespace]; s.state == complete {
			s.put(name, m.trim(object), m.Budget)
		}
		return nil
	})
	m.mu.Lock()
	defer m.mu.Unlock()
	if apierrors.IsForbidden(err) && m.Forbidden != nil && m.spaces == nil {
		m.Forbidden(err)
	} else if err != nil {
		return nil, err
	}
	m.spaces = spaces
	m.Changed()
	return &metav1.List{ListMeta: meta}, err
}

var errExceeded = errors.New("above the budget")

// reloadOne lists a namespace that may be within its budget again.
func (m *Mirror[O, P]) reloadOne(ctx context.Context) {
	var namespace string
	s := newSpace[P](reloading)
	m.mu.Lock()
	for name, old := range m.spaces { // in a random order
		if old.state == exceeded && old.changed {
			namespace, m.spaces[name] = name, s
			break
		}
	}
	m.mu.Unlock()
	if namespace == "" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	_, err := m.list(ctx, namespace, "", func(object *O) error {
		_, name := namesOf(object)
		it := m.trim(object)
		m.mu.Lock()
		defer m.mu.Unlock()
		if _, watched := s.items[name]; !watched && it.part != nil {
			s.put(name, it, m.Budget)
		}
		if s.state != reloading {
			return errExceeded
		}
		return nil
	})
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case s.state != reloading:
	case err != nil:
		*s = space[P]{state: exceeded, changed: true}
	default:
		s.state = complete
		for name, it := range s.items {
			if it.part == nil {
				s.put(name, it, m.Budget)
			}
		}
		m.Changed()
	}
}

// store gets the events of the watch.
type store[O, P any] struct{ *Mirror[O, P] }

func (s store[O, P]) Add(x any) error             { return s.Update(x) }
func (s store[O, P]) Update(x any) error          { s.apply(x, s.trim(x.(*O))); return nil }
func (s store[O, P]) Delete(x any) error          { s.apply(x, item[P]{}); return nil }
func (s store[O, P]) Replace([]any, string) error { return nil }
func (s store[O, P]) Resync() error               { return nil }

func (m *Mirror[O, P]) apply(object any, it item[P]) {
	namespace, name := namesOf(object)
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.spaces[namespace]
	differs := s == nil && it.part != nil || s != nil && s.state == complete && !reflect.DeepEqual(s.items[name].part, it.part)
	if alone := object.(metav1.Object).GetNamespace() == ""; s == nil || alone {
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
