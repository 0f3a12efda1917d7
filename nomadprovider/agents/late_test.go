package agents

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// lateReport lists running allocations as pending, as the servers do after a late report; see [mayAnswer]. Real servers
// do that only by chance, in the step chaos of TestFleet.
type lateReport struct {
	next    http.RoundTripper
	arrived atomic.Bool
}

func (l *lateReport) RoundTrip(r *http.Request) (*http.Response, error) {
	if !strings.HasSuffix(r.URL.Path, "/allocations") {
		return l.next.RoundTrip(r)
	}
	r = r.Clone(r.Context())
	r.Header.Del("Accept-Encoding") // so that the transport unpacks the answer
	response, err := l.next.RoundTrip(r)
	if err != nil || !l.arrived.Load() {
		return response, err
	}
	list, err := io.ReadAll(response.Body)
	if err = errors.Join(err, response.Body.Close()); err != nil {
		return nil, err
	}
	response.Body = io.NopCloser(bytes.NewReader(bytes.ReplaceAll(list, []byte(`"running"`), []byte(`"pending"`))))
	return response, nil
}

func TestMayAnswer(t *testing.T) {
	for name, c := range map[string]struct {
		status  string
		started time.Time
		seen    bool
		want    bool
	}{
		"running":                        {status: api.AllocClientStatusRunning, want: true},
		"before the first start":         {status: api.AllocClientStatusPending},
		"late report of the first start": {status: api.AllocClientStatusPending, seen: true, want: true},
		"late report, and a new leader":  {status: api.AllocClientStatusPending, started: time.Now(), want: true},
		"ended":                          {status: api.AllocClientStatusComplete, started: time.Now(), seen: true},
		"lost":                           {status: api.AllocClientStatusLost, started: time.Now(), seen: true},
	} {
		tasks := map[string]*api.TaskState{agentapi.Task: {StartedAt: c.started}}
		if got := mayAnswer(&api.AllocationListStub{ClientStatus: c.status, TaskStates: tasks}, c.seen); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}
