package nomadwatch

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/nomadimport"
)

// fakeNomad has what the real one in test/netbridge lacks: many clients, and exact moments. Each service has a job and a
// client of the same name. Clients whose names begin with "hung" never answer.
type fakeNomad struct {
	mu                   sync.Mutex
	instances            int
	desired              string
	checks               api.AllocCheckStatuses
	open, most, requests int
	// check is the name of the check that each service declares, if it has one.
	check, evaluation string
	version, jobReads int
	denyJobs          bool
}

func (f *fakeNomad) locked(do func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do()
}

func (f *fakeNomad) RoundTrip(r *http.Request) (*http.Response, error) {
	f.locked(func() { f.open++; f.requests++; f.most = max(f.most, f.open) })
	defer f.locked(func() { f.open-- })
	if strings.Contains(r.URL.Path, "/client/allocation/hung") {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	time.Sleep(5 * time.Millisecond)
	f.mu.Lock()
	defer f.mu.Unlock()
	w, path := httptest.NewRecorder(), strings.Split(r.URL.Path, "/")
	w.Header().Set("X-Nomad-Index", "1")
	w.Header().Set("X-Nomad-LastContact", "0")
	var answer any = f.checks
	if name := path[3]; path[2] == "allocation" {
		if f.jobReads++; f.denyJobs {
			w.WriteHeader(http.StatusForbidden)
			return w.Result(), nil
		}
		answer = f.allocation(name)
	} else if path[2] != "client" {
		var list []map[string]any // both a registration and an allocation
		for i := range f.instances {
			id := fmt.Sprint(name, "-", i)
			list = append(list, map[string]any{
				"ID": id, "AllocID": id, "JobID": name, "NodeID": name, "ClientStatus": "running", "DesiredStatus": f.desired,
				"ServiceName": name, "TaskGroup": "g", "JobVersion": f.version, "EvalID": f.evaluation,
			})
		}
		answer = list
	}
	err := json.NewEncoder(w).Encode(answer)
	return w.Result(), err
}

// allocation also has blocks that are not the service's: for Consul, with another name, and in another group.
func (f *fakeNomad) allocation(id string) api.Allocation {
	name, _, _ := strings.Cut(id, "-")
	own, others := &api.Service{Name: name, Provider: "nomad"}, []api.ServiceCheck{{Name: "other"}}
	if f.check != "" {
		own.Checks = []api.ServiceCheck{{Name: f.check}}
	}
	return api.Allocation{TaskGroup: "g", Job: &api.Job{TaskGroups: []*api.TaskGroup{
		{Name: new("g"), Tasks: []*api.Task{{Name: "t", Services: []*api.Service{own}}}, Services: []*api.Service{
			{Name: name, Provider: "consul", Checks: others}, {Name: "other", Provider: "nomad", Checks: others},
		}},
		{Name: new("h"), Services: []*api.Service{{Name: name, Provider: "nomad", Checks: others}}},
	}}}
}

func reports(check, status string) api.AllocCheckStatuses {
	return api.AllocCheckStatuses{check: {Service: "web", Check: check, Status: status}}
}

var web = nomadimport.Service{Name: "web"}

// follow follows web, and for another owner n services with a prefix. All goroutines must end after the test.
func follow(t *testing.T, f *fakeNomad, prefix string, n int) *Watcher {
	nomad, err := api.NewClient(&api.Config{Address: "http://nomad.invalid", HttpClient: &http.Client{Transport: f}})
	if err != nil {
		t.Fatal(err)
	}
	owners := map[nomadimport.Service]string{web: "small"}
	for i := range n {
		owners[nomadimport.Service{Name: fmt.Sprint(prefix, i)}] = "large"
	}
	w := New(nomad, time.Second, hclog.NewNullLogger(), func() {})
	w.Follow(context.Background(), owners)
	t.Cleanup(func() { w.Follow(context.Background(), nil); time.Sleep(time.Hour) })
	return w
}

func expect(t *testing.T, w *Watcher, after time.Duration, want Health) {
	t.Helper()
	time.Sleep(after)
	if got := w.State(web).Instances; len(got) == 0 || got[0].Health != want {
		t.Fatalf("got %v, want the health %d", got, want)
	}
}

func TestHungClientsDelayNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeNomad{instances: 20, desired: "run", check: "a", checks: reports("a", "success")}
		w := follow(t, f, "hung", clientRequests-1)
		expect(t, w, 3*time.Second, Healthy)
		f.locked(func() { f.checks = reports("a", "failure") })
		expect(t, w, 3*time.Second, Unhealthy)
	})
}

func TestManyServicesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeNomad{instances: 1, desired: "run"}
		w := follow(t, f, "hung", 600)
		expect(t, w, 6*time.Second, Healthy)
		f.locked(func() { f.instances = 0 })
		time.Sleep(1500 * time.Millisecond)
		if got := w.State(web).Instances; len(got) > 0 {
			t.Errorf("another owner's services delay the removal of %v", got)
		}
		f.locked(func() {
			if f.most > serverRequests+clientRequests || f.requests > 8*requestsPerSecond {
				t.Errorf("got %d requests, and %d at once", f.requests, f.most)
			}
		})
	})
}

// A client forgets the checks of a stopping allocation, whose registration can stay.
func TestFailingInstanceStaysOutWhileItStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeNomad{instances: 1, desired: "run", check: "a", checks: reports("a", "failure")}
		w := follow(t, f, "", 0)
		expect(t, w, 1500*time.Millisecond, Unhealthy)
		f.locked(func() { f.desired, f.checks = "stop", nil })
		for range 100 {
			expect(t, w, 100*time.Millisecond, Unhealthy)
		}
	})
}

func TestJobIsReadOnceForEachVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeNomad{instances: 20, desired: "run"}
		w := follow(t, f, "", 0)
		expect(t, w, time.Minute, Healthy)
		f.locked(func() { f.version, f.check, f.checks = 1, "a", reports("a", "failure") })
		expect(t, w, 3*time.Second, Unhealthy)
		// The job is purged, and gets the same version again.
		f.locked(func() { f.evaluation, f.check, f.checks = "new", "b", reports("b", "success") })
		expect(t, w, 3*time.Second, Healthy)
		expect(t, w, time.Minute, Healthy)
		f.locked(func() {
			if f.jobReads != 3 {
				t.Errorf("got %d reads of the job, want 3", f.jobReads)
			}
		})
	})
}

func TestOnlyLastingDoubtsAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeNomad{instances: 1, desired: "run", check: "secret"}
		w := follow(t, f, "", 0)
		for _, want := range []Doubt{NoDoubt, NoResult} {
			expect(t, w, 3*time.Second, Unknown)
			if got := w.State(web); got.Instances[0].Doubt != want || strings.Contains(fmt.Sprint(got), "secret") {
				t.Errorf("got %v, want the doubt %d, and nothing of the job's definition", got, want)
			}
		}
	})
}

func TestUnreadableJobChangesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeNomad{instances: 1, desired: "run", denyJobs: true}
		w := follow(t, f, "", 0)
		time.Sleep(time.Minute)
		if s := w.State(web); s.Answered || s.Failure != Denied {
			t.Errorf("got %+v, want no answer", s)
		}
		f.locked(func() { f.denyJobs = false })
		expect(t, w, 3*time.Second, Healthy)
	})
}

func TestTooManyInstances(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := follow(t, &fakeNomad{instances: MaxInstances + 1}, "", 0)
		time.Sleep(time.Second)
		if s := w.State(web); !s.Truncated || len(s.Instances) != MaxInstances {
			t.Errorf("got %d instances, truncated: %t", len(s.Instances), s.Truncated)
		}
	})
}
