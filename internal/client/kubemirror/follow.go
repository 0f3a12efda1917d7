package kubemirror

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes/scheme"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
)

const (
	// The pause after a failed attempt doubles between these. Jitter can double it again.
	firstPause, lastPause = 500 * time.Millisecond, 15 * time.Second
	// requestTime limits a request. The API server ends a watch before.
	requestTime = 10 * time.Minute
)

// Run follows the objects until ctx ends.
func (m *Mirror[O, P]) Run(ctx context.Context) {
	go m.reload(ctx)
	for pause := time.Duration(0); timeutil.Sleep(ctx, wait.Jitter(pause, 1)); pause = min(max(2*pause, firstPause), lastPause) {
		attempt, abort := context.WithCancel(ctx)
		m.mu.Lock()
		m.abort = abort
		m.mu.Unlock()
		version, err := m.replace(attempt)
		for err == nil {
			began := time.Now()
			if err = m.watch(attempt, &version); time.Since(began) > lastPause {
				pause = 0
			} else if err == nil {
				err = errors.New("the watch has ended early")
			}
		}
		abort()
		if ctx.Err() == nil && pause < lastPause && (m.Forbidden == nil || !apierrors.IsForbidden(err)) {
			m.Log.Warn("watching "+m.Resource+" failed, retrying", "error", err)
		}
	}
}

func (m *Mirror[O, P]) get(ctx context.Context, namespace string, o metav1.ListOptions, read func(io.Reader) error) error {
	ctx, cancel := context.WithTimeout(ctx, requestTime)
	defer cancel()
	o.FieldSelector = m.FieldSelector
	body, err := m.Client.Get().Namespace(namespace).Resource(m.Resource).VersionedParams(&o, scheme.ParameterCodec).
		SetHeader("Accept", runtime.ContentTypeJSON).MaxRetries(0).Stream(ctx)
	if err != nil {
		return err
	}
	defer body.Close()
	return read(body)
}

// list asks for the latest version. From 1.31 on, the API server has that in its cache.
func (m *Mirror[O, P]) list(ctx context.Context, namespace string, each func(*object) error) (version string, err error) {
	err = m.get(ctx, namespace, metav1.ListOptions{}, func(body io.Reader) (err error) {
		version, err = decodeList(body, each)
		return err
	})
	return version, err
}

// replace lists all objects, and returns the version of the list.
func (m *Mirror[O, P]) replace(ctx context.Context) (string, error) {
	spaces := map[string]*space[P]{}
	version, err := m.list(ctx, metav1.NamespaceAll, func(o *object) error {
		if spaces[o.space()] == nil {
			spaces[o.space()] = newSpace[P](complete)
		} else if spaces[o.space()].state == exceeded {
			return nil
		}
		it, err := m.trim(o)
		spaces[o.space()].put(o.Metadata.Name, it, m.Budget)
		return err
	})
	m.mu.Lock()
	defer m.mu.Unlock()
	if apierrors.IsForbidden(err) && m.Forbidden != nil && m.spaces == nil {
		m.Forbidden(err)
	} else if err != nil {
		return "", err
	}
	m.spaces = spaces
	m.Changed()
	return version, err
}

func (m *Mirror[O, P]) setLive(live bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.live = live
	m.Changed()
}

// watch applies events, and advances the version. It returns nil if the API server has ended the watch in order.
func (m *Mirror[O, P]) watch(ctx context.Context, version *string) error {
	seconds := int64(wait.Jitter(requestTime/2, 0.8).Seconds())
	o := metav1.ListOptions{Watch: true, ResourceVersion: *version, AllowWatchBookmarks: true, TimeoutSeconds: &seconds}
	return m.get(ctx, metav1.NamespaceAll, o, func(body io.Reader) error {
		m.setLive(true)
		defer m.setLive(false)
		for in := json.NewDecoder(body); ; {
			var event struct {
				Type   watch.EventType
				Object object
			}
			if err := in.Decode(&event); err == io.EOF {
				return nil
			} else if err != nil {
				return err
			}
			switch *version = event.Object.Metadata.ResourceVersion; event.Type {
			case watch.Added, watch.Modified:
				it, err := m.trim(&event.Object)
				if err != nil {
					return err
				}
				m.apply(&event.Object, it)
			case watch.Deleted:
				m.apply(&event.Object, item[P]{})
			case watch.Error:
				return fmt.Errorf("the API server has sent %.300s", event.Object.text)
			}
		}
	})
}

// reload slows down while it fails, so that a namespace that keeps changing does not keep the API server busy.
func (m *Mirror[O, P]) reload(ctx context.Context) {
	for pause := firstPause; timeutil.Sleep(ctx, wait.Jitter(pause, 1)); {
		if pause = min(2*pause, 4*lastPause); m.reloadOne(ctx) == nil {
			pause = firstPause
		}
	}
}

var errExceeded = errors.New("above the budget")

// reloadOne lists a namespace that may be within its budget again.
func (m *Mirror[O, P]) reloadOne(ctx context.Context) error {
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
		return nil
	}
	_, err := m.list(ctx, namespace, func(o *object) error {
		it, err := m.trim(o)
		m.mu.Lock()
		defer m.mu.Unlock()
		if _, watched := s.items[o.Metadata.Name]; !watched && it.part != nil {
			s.put(o.Metadata.Name, it, m.Budget)
		}
		if s.state != reloading {
			return errExceeded
		}
		return err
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
	return err
}
