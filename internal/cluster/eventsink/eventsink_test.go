package eventsink

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/tools/record"
)

// server is an API server that takes 10 ms for a request, and has lost all earlier events.
type server struct {
	record.EventSink
	mu      sync.Mutex
	down    bool
	created []string
}

func (s *server) Create(e *corev1.Event) (*corev1.Event, error) {
	time.Sleep(10 * time.Millisecond)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.down {
		return nil, errors.New("connection refused")
	}
	s.created = append(s.created, fmt.Sprint(e.Namespace, " ", e.Count))
	return e, nil
}

func (s *server) Patch(e *corev1.Event, _ []byte) (*corev1.Event, error) {
	return nil, apierrors.NewNotFound(corev1.Resource("events"), e.Name)
}

func (s *server) after(d time.Duration) []string {
	time.Sleep(d)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.down = false
	return s.created
}

func recorder(t *testing.T, to *server) func(namespace, pod string) {
	events := record.NewBroadcaster(record.WithContext(t.Context()))
	events.StartRecordingToSink(Start(t.Context(), to, hclog.NewNullLogger()))
	r := events.NewRecorder(scheme.Scheme, corev1.EventSource{})
	return func(namespace, pod string) {
		r.Event(&corev1.ObjectReference{Namespace: namespace, Name: pod}, corev1.EventTypeNormal, "Started", "")
		synctest.Wait()
	}
}

func TestFloodDropsOnlyItsOwnEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api := &server{}
		event := recorder(t, api)
		for i := range maxWaiting + 1 {
			event("flood", fmt.Sprint(i))
		}
		event("shop", "web")
		if got := api.after(50 * time.Millisecond); !slices.Contains(got, "shop 1") {
			t.Errorf("the first events are %q", got)
		}
		if got := len(api.after(time.Hour)); got != maxWaitingEach+1 {
			t.Errorf("got %d events", got)
		}
	})
}

func TestEventsOutlastAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api := &server{down: true}
		event := recorder(t, api)
		event("shop", "web")
		event("shop", "web")
		api.after(time.Minute)
		if got := api.after(time.Minute); !slices.Equal(got, []string{"shop 1", "shop 2"}) {
			t.Errorf("got %q", got)
		}
	})
}
