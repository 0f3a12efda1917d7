package policy

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/kubemirror"
)

// apiFault returns the status of a request, 0 for a good answer, or an error.
type apiFault func(*http.Request) (int, error)

// faultyAPI is the API server of an empty cluster. It needs no network, so that the test has its own clock.
type faultyAPI struct {
	mu      sync.Mutex
	fault   apiFault
	watches []*io.PipeWriter
	lists   int
}

func (a *faultyAPI) RoundTrip(r *http.Request) (*http.Response, error) {
	a.mu.Lock()
	fault := a.fault
	a.mu.Unlock()
	answer := &http.Response{StatusCode: http.StatusOK, Request: r, Body: http.NoBody}
	if fault != nil {
		if status, err := fault(r); err != nil {
			return nil, err
		} else if status != 0 {
			answer.StatusCode = status
			return answer, nil
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if r.URL.Query().Has("watch") {
		body, events := io.Pipe()
		context.AfterFunc(r.Context(), func() { events.CloseWithError(r.Context().Err()) })
		answer.Body, a.watches = body, append(a.watches, events)
		return answer, nil
	}
	if strings.HasSuffix(r.URL.Path, "/pods") {
		a.lists++
	}
	answer.Body = io.NopCloser(strings.NewReader(`{"metadata": {"resourceVersion": "1"}, "items": []}`))
	return answer, nil
}

// set changes the fault, and returns how often the pods have been listed.
func (a *faultyAPI) set(fault apiFault, endWatches bool) (lists int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.fault = fault; endWatches {
		for _, events := range a.watches {
			events.CloseWithError(syscall.ECONNRESET)
		}
	}
	return a.lists
}

func TestContactWithAPIServer(t *testing.T) {
	status := func(code int, path string) apiFault {
		return func(r *http.Request) (int, error) {
			if strings.Contains(r.URL.Path, path) {
				return code, nil
			}
			return 0, nil
		}
	}
	hang := func(r *http.Request) (int, error) { <-r.Context().Done(); return 0, r.Context().Err() }
	for name, c := range map[string]struct {
		fault      apiFault
		endWatches bool
		// cause is empty if there must be no report.
		cause string
	}{
		"401":              {status(http.StatusUnauthorized, "/"), true, "credentials"},
		"403":              {status(http.StatusForbidden, "/"), true, "networkpolicies"},
		"403 for pods":     {status(http.StatusForbidden, "/pods"), true, "watching pods"},
		"403 for Services": {status(http.StatusForbidden, "/services"), true, ""},
		"refused":          {func(*http.Request) (int, error) { return 0, syscall.ECONNREFUSED }, true, "refused"},
		"dropped":          {hang, false, "not answer"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				api := &faultyAPI{}
				kube := kubernetes.NewForConfigOrDie(&rest.Config{Host: "http://api.invalid", Transport: api})
				cluster := watchCluster(t.Context(), kube, hclog.NewNullLogger(), func() {})
				staysFine := func(when string, d time.Duration) {
					t.Helper()
					for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Second) {
						if err := cluster.contact.lost(); err != nil {
							t.Fatalf("%s: %v", when, err)
						}
					}
				}
				staysFine("in a quiet cluster", 2*time.Minute)
				api.set(c.fault, c.endWatches)
				staysFine("in a short outage", 5*time.Second)
				api.set(nil, false)
				staysFine("after a short outage", time.Minute)

				cluster.snapshot()
				lists := api.set(c.fault, c.endWatches)
				staysFine("at the start of an outage", contactPatience)
				time.Sleep(contactInterval + time.Second)
				err := cluster.contact.lost()
				if errors.Is(err, kubemirror.ErrStale) != (c.cause != "") || err != nil && !strings.Contains(err.Error(), c.cause) {
					t.Fatalf("got the error %v, want the cause %q", err, c.cause)
				}
				if cluster.snapshot() == nil {
					t.Error("the last state is lost")
				}
				api.set(nil, false)
				time.Sleep(time.Minute)
				staysFine("after the outage", time.Minute)
				if api.set(nil, false) == lists {
					t.Error("the pods have not been listed again")
				}
			})
		})
	}
}
