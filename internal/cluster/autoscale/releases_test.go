package autoscale

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
)

// newFakeRig returns a rig whose Nomad is a mock. It has one ready client that release "a" scales, and runs each job of
// that client at once.
func newFakeRig(t *testing.T) *drainRig {
	node := &api.Node{
		ID: "11111111-0000-0000-0000-000000000000", Name: "one", Status: api.NodeStatusReady, ModifyIndex: 1,
		SchedulingEligibility: api.NodeSchedulingEligible, Meta: map[string]string{ScaledMeta: "a"},
	}
	var mu sync.Mutex
	jobs, mux := map[string]bool{}, http.NewServeMux()
	serve := func(pattern string, f func(*http.Request) any) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			mu.Lock()
			defer mu.Unlock()
			w.Header().Set("X-Nomad-Index", "1")
			w.Header().Set("X-Nomad-LastContact", "0")
			_ = json.NewEncoder(w).Encode(f(r))
		})
	}
	allocations := func(selected func(job string) bool) (list []*api.AllocationListStub) {
		for id := range jobs {
			if selected(id) && strings.Contains(id, node.ID) {
				list = append(list, &api.AllocationListStub{ID: id, JobID: id, NodeID: node.ID,
					DesiredStatus: api.AllocDesiredStatusRun, ClientStatus: api.AllocClientStatusRunning})
			}
		}
		return list
	}
	mux.HandleFunc("/v1/event/stream", func(w http.ResponseWriter, r *http.Request) {
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	})
	serve("/v1/status/leader", func(*http.Request) any { return "leader" })
	serve("/v1/nodes", func(*http.Request) any { return []*api.NodeListStub{{ID: node.ID, ModifyIndex: 1}} })
	serve("/v1/node/"+node.ID, func(*http.Request) any { return node })
	serve("PUT /v1/jobs", func(r *http.Request) any {
		var request api.JobRegisterRequest
		if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
			t.Error(err)
		} else {
			jobs[*request.Job.ID] = true
		}
		return struct{}{}
	})
	serve("DELETE /v1/job/{id}", func(r *http.Request) any { delete(jobs, r.PathValue("id")); return struct{}{} })
	serve("GET /v1/jobs", func(r *http.Request) any {
		var list []*api.JobListStub
		for id := range jobs {
			if strings.HasPrefix(id, r.FormValue("prefix")) {
				list = append(list, &api.JobListStub{ID: id})
			}
		}
		return list
	})
	serve("/v1/job/{id}/allocations", func(r *http.Request) any {
		return allocations(func(job string) bool { return job == r.PathValue("id") })
	})
	serve("/v1/allocations", func(r *http.Request) any {
		prefix := strings.TrimPrefix(strings.Split(r.FormValue("filter"), `"`)[1], "^")
		return allocations(func(job string) bool { return strings.HasPrefix(job, prefix) })
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	client, err := api.NewClient(&api.Config{Address: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	return &drainRig{T: t, client: node.ID, agent: &nomadtest.Agent{Client: client, Address: server.URL}}
}

// Release b has no autoscale, and is in another Kubernetes cluster. Its jobs last until release a has its own.
func TestJobsOfOtherReleaseLastUntilDataIsFound(t *testing.T) {
	for name, agentErr := range map[string]error{
		"answers": nil, "too old": errors.ErrUnsupported, "disconnected": errors.New("not connected"),
	} {
		t.Run(name, func(t *testing.T) {
			r := newFakeRig(t)
			a, b := r.lead(), r.leadAs("b", nil)
			a.pass() // the client is still empty
			release, err := b.Protect(t.Context(), r.client)
			r.must(err)
			release()
			if len(r.jobs()) != 2 {
				t.Fatalf("after Protect, the jobs are %q", r.jobs())
			}
			a.hasVolumes, a.agentErr = true, agentErr
			b.hasVolumes, b.agentErr = true, agentErr
			if b.after(time.Hour); !b.pair().placed() {
				t.Fatalf("while release a is down, the jobs are %q", r.jobs())
			}
			a.pass()
			b.after(keeperGrace)
			if a.after(time.Hour); len(r.jobs()) != 2 || !a.protected() || a.numbers().wanted != 1 {
				t.Fatalf("after release a has seen the client, the jobs are %q, the numbers %+v", r.jobs(), a.numbers())
			}
			a.hasVolumes, a.agentErr = false, nil
			if a.after(keeperGrace); len(r.jobs()) != 0 {
				t.Errorf("without a volume, the jobs are %q", r.jobs())
			}
		})
	}
}

func TestJobsOfOtherReleaseEndWithTheData(t *testing.T) {
	r := newFakeRig(t)
	a, b := r.lead(), r.leadAs("b", nil)
	r.must(b.register(t.Context(), b.Pools[0], r.client))
	if a.pass(); len(a.pair().jobs) != 0 {
		t.Errorf("the agent finds no volume, but the jobs are %q", r.jobs())
	}
	if b.after(keeperGrace); len(r.jobs()) != 0 {
		t.Errorf("the jobs are %q", r.jobs())
	}
}

// Another release can add a volume while the agent does not answer this one.
func TestOldAnswerEndsNoJob(t *testing.T) {
	r := newFakeRig(t)
	l := r.lead()
	l.hasVolumes = true
	l.pass()
	l.hasVolumes = false
	l.pass()
	l.agentErr = errors.New("not connected")
	if l.after(time.Hour); len(r.jobs()) != 2 {
		t.Errorf("the jobs are %q", r.jobs())
	}
}

func TestJobsOfOtherReleaseLetDrainEnd(t *testing.T) {
	r := newDrainRig(t)
	r.drainer = "an operator"
	b := r.leadAs("b", nil)
	b.hasVolumes = true
	r.must(b.setMeta(t.Context(), r.client, map[string]*string{ScaledMeta: new("a")}))
	r.must(b.register(t.Context(), b.Pools[0], r.client))
	b.until("the jobs run", func() bool { return b.pair().placed() })
	r.drain(&api.DrainSpec{Deadline: time.Hour})
	drained := r.monitor()
	b.until("Nomad has stopped the guard", func() bool { return len(b.pair().stopped) == 1 })
	b.never("the guard ends before Prometheus can know", drained)
	b.keepers.byClient[r.client].unplacedAt = time.Now().Add(-scrapeDelay)
	b.until("nomad node drain returns", drained)
}

// etcd has a volume on a client that has left Nomad. The volume names another virtual node, such as that of another
// site, or one that was renamed.
func TestForgottenClientWithVolumeOfOtherNode(t *testing.T) {
	const gone = "00000000-0000-0000-0000-000000000001"
	for _, node := range []string{"nomad", "nomad-east"} {
		t.Run(node, func(t *testing.T) {
			r := newFakeRig(t)
			pv := volumeOn(gone)
			pv.Spec.NodeAffinity = localpv.Affinity(gone, []string{node})
			l := r.lead(pv)
			r.must(l.register(t.Context(), l.scaling[0].Pool, gone)) // from the time when it was in the pool
			l.after(time.Hour)
			if c := l.numbers(); !c.withheld || c.exposed != 1 {
				t.Errorf("the forgotten client has %d jobs, but the pool can shrink: %+v", len(r.jobs()), c)
			}
		})
	}
}
