package accelerator

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/kvmtest"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

type quietAgents struct{}

func (quietAgents) State(string) (string, bool, <-chan struct{})  { return "now", true, nil }
func (quietAgents) Output(context.Context, string, string) string { return "" }

// runTest tests a client with the given metadata, and returns that afterwards. guest returns the event of a failed task,
// or nil if the guest works. It may change the metadata.
func runTest(t *testing.T, meta map[string]string, guest func(accelerator string) *api.TaskEvent) map[string]string {
	t.Helper()
	client := nomadclients.ClientInfo{ID: "c", Arch: "amd64", Accelerator: meta[translate.AcceleratorMeta], Meta: map[string]string{}}
	for key, value := range meta {
		client.Meta[key] = value
	}
	var mu sync.Mutex
	registered := false
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		w.Header().Set("X-Nomad-Index", "1")
		w.Header().Set("X-Nomad-LastContact", "0")
		var answer any = struct{}{}
		switch path := r.URL.Path; {
		case path == "/v1/jobs":
			registered = true
		case r.Method == http.MethodDelete:
			registered = false
		case strings.HasSuffix(path, "/allocations") && !registered:
			answer = []any{}
		case strings.HasSuffix(path, "/allocations"):
			status, state := api.AllocClientStatusComplete, &api.TaskState{State: "dead", FinishedAt: time.Now()}
			if event := guest(strings.TrimSuffix(strings.TrimPrefix(path, "/v1/job/"+JobIDPrefix("k")), "-c/allocations")); event != nil {
				status, state.Failed, state.Events = api.AllocClientStatusFailed, true, []*api.TaskEvent{event}
			}
			answer = []api.AllocationListStub{{ID: "a", ClientStatus: status, TaskStates: map[string]*api.TaskState{kvmtest.Task: state}}}
		case path == "/v1/client/metadata" && r.Method == http.MethodGet, path == "/v1/node/c":
			answer = map[string]any{"Meta": meta}
		case path == "/v1/client/metadata":
			var request api.NodeMetaApplyRequest
			if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
				t.Error(err)
			}
			for key, value := range request.Meta {
				meta[key] = *value
			}
		}
		_ = json.NewEncoder(w).Encode(answer) // the caller fails
	}))
	defer server.Close()
	nomad, err := api.NewClient(&api.Config{Address: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	finder := &Finder{Nomad: nomad, Agents: quietAgents{}, Cluster: "k", Log: hclog.NewNullLogger()}
	if err := (test{finder, client, "default", "now"}).run(t.Context()); err != nil {
		t.Log(err)
	}
	return meta
}

// A failure before qemu has run says nothing about KVM. Emulated VMs cause no further test, so "tcg" would stay.
func TestSetupFailureIsNoResult(t *testing.T) {
	before := kvmtest.Record{Result: translate.AcceleratorKVM, State: "before"}
	meta := runTest(t, map[string]string{translate.AcceleratorMeta: before.Result, kvmtest.Meta: before.String()},
		func(accelerator string) *api.TaskEvent {
			if accelerator == translate.AcceleratorKVM {
				return &api.TaskEvent{Type: api.TaskSetupFailure, DisplayMessage: "no space left on device"}
			}
			return nil
		})
	if got := meta[translate.AcceleratorMeta]; got != translate.AcceleratorKVM && !kvmtest.In(meta).Due(got, "now") {
		t.Errorf("a client with KVM now has %s, and no test is due: %s", got, meta[kvmtest.Meta])
	}
}

// docs/vms/overview.md: "A value that you set yourself is never replaced". A test can take minutes.
func TestValueSetDuringTestStays(t *testing.T) {
	meta := map[string]string{}
	runTest(t, meta, func(string) *api.TaskEvent {
		meta[translate.AcceleratorMeta] = translate.AcceleratorTCG
		return nil
	})
	if got := meta[translate.AcceleratorMeta]; got != translate.AcceleratorTCG {
		t.Errorf("the operator has set tcg, and the client now has %s", got)
	}
}
