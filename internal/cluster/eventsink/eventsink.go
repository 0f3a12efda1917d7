// Package eventsink sends the events of the namespaces in turn. client-go has one queue for all, and drops any event
// while that is full.
package eventsink

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/time/rate"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/tools/record"
	"k8s.io/client-go/util/workqueue"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/share"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fairqueue"
)

const (
	// These many events can wait, in all and of one namespace. Further ones are dropped.
	maxWaiting, maxWaitingEach = 8000, 2000
	// An event gets these many attempts to reach the API server. Each wait is longer by pause: two minutes in all.
	attempts, pause = 16, time.Second
)

// Sink is a [record.EventSink] that never waits. So the queue of the broadcaster stays empty.
type Sink struct {
	to      record.EventSink
	log     hclog.Logger
	room    *share.Semaphore
	queue   workqueue.TypedInterface[*write]
	dropped rate.Sometimes
}

type write struct {
	event *corev1.Event
	// patch is nil for the first occurrence of an event.
	patch   []byte
	release func()
}

// Start returns a Sink that passes events on until ctx ends.
func Start(ctx context.Context, to record.EventSink, log hclog.Logger) *Sink {
	s := &Sink{
		to: to, log: log, room: share.NewSemaphore(maxWaiting, maxWaitingEach),
		dropped: rate.Sometimes{Interval: time.Minute},
		queue:   fairqueue.New(fairqueue.Options[*write]{Namespace: func(w *write) string { return w.event.Namespace }}),
	}
	context.AfterFunc(ctx, s.queue.ShutDown)
	go func() {
		for w, quit := s.queue.Get(); !quit && ctx.Err() == nil; w, quit = s.queue.Get() {
			s.deliver(ctx, w)
			w.release()
			s.queue.Done(w)
		}
	}()
	return s
}

// Create implements [record.EventSink].
func (s *Sink) Create(e *corev1.Event) (*corev1.Event, error) { return s.Patch(e, nil) }

// Update implements [record.EventSink]. No broadcaster calls it.
func (s *Sink) Update(e *corev1.Event) (*corev1.Event, error) { return s.to.Update(e) }

// Patch implements [record.EventSink].
func (s *Sink) Patch(e *corev1.Event, patch []byte) (*corev1.Event, error) {
	if release, ok := s.room.TryAcquire(e.Namespace, 1); ok {
		s.queue.Add(&write{e.DeepCopy(), patch, release})
	} else {
		s.dropped.Do(func() { s.log.Warn("dropping events, because too many wait", "namespace", e.Namespace) })
	}
	return e, nil
}

func (s *Sink) deliver(ctx context.Context, w *write) {
	err := s.send(w)
	unanswered := func() bool { return err != nil && !errors.As(err, new(*apierrors.StatusError)) }
	for i := 1; unanswered() && i < attempts && timeutil.Sleep(ctx, time.Duration(i)*pause); i++ {
		err = s.send(w)
	}
	if err != nil && ctx.Err() == nil && !apierrors.IsAlreadyExists(err) &&
		!apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause) {
		s.log.Warn("recording an event failed", "namespace", w.event.Namespace, "reason", w.event.Reason, "error", err)
	}
}

func (s *Sink) send(w *write) error {
	if w.patch != nil {
		if _, err := s.to.Patch(w.event, w.patch); !apierrors.IsNotFound(err) {
			return err
		}
	}
	_, err := s.to.Create(w.event)
	return err
}
