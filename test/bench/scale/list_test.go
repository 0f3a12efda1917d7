package scale

import (
	"net/http"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// watchList keeps [fleet.listEdges] current. Call the result when the request has ended.
func (f *fleet) watchList(r *http.Request) (ended func()) {
	edge := func(parity int64) {
		if n := f.listEdges.Load(); n%2 == parity {
			f.listEdges.CompareAndSwap(n, n+1)
		}
	}
	if r.URL.Path == "/v1/jobs" && r.URL.Query().Get("prefix") == translate.JobIDPrefixes(f.ClusterID())[0] {
		edge(0)
	}
	return func() {
		if r.URL.Path == "/v1/allocations" && r.URL.Query().Get("task_states") == "true" {
			edge(1)
		}
	}
}

// startsAroundList times single starts without a list, and then during the next periodic one.
func (f *fleet) startsAroundList() (without, during []time.Duration) {
	for len(without) < 30 {
		before := f.listEdges.Load()
		if took := f.Run(f.pod()); before%2 == 0 && before == f.listEdges.Load() {
			without = append(without, took)
		}
	}
	for f.listEdges.Load()%2 == 0 {
		time.Sleep(time.Millisecond)
	}
	for len(during) == 0 || f.listEdges.Load()%2 == 1 {
		during = append(during, f.Run(f.pod()))
	}
	return without, during
}

// testStartDuringList breaks the leader's streams, and holds its next list.
func (f *fleet) testStartDuringList(t *testing.T) {
	hold := make(chan struct{})
	defer close(hold)
	f.holdList.Store(&hold)
	f.proxy.CloseClientConnections()
	f.Await("the leader lists", func() bool { return f.listEdges.Load()%2 == 1 })
	if f.Run(f.pod()); f.listEdges.Load()%2 == 0 {
		t.Error("the list has ended before the start")
	}
}
