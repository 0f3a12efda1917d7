package allocs

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func TestList(t *testing.T) {
	n := newNomad(t)
	n.pageSize = 2
	for i := range 5 {
		n.jobs = append(n.jobs, jobStub(id(fmt.Sprint("u", i)), 10))
	}
	// Jobs of others are ignored, even if Nomad's filter returns them.
	n.jobs = append(n.jobs, jobStub("web", 10), jobStub("k8s-c2-x", 10), jobStub("k8s-c1-", 10))
	n.allocs = []*api.AllocationListStub{
		allocStub(id("u0"), "late", 60, "pending"), allocStub(id("u0"), "early", 50, "complete"),
		allocStub(id("u1"), "runs", 50, "running"), allocStub("web", "other", 50, "running"),
		allocStub(id("u2"), "collected", 50, "running"),
	}
	n.infos["runs"] = &api.Allocation{ID: "runs", JobID: id("u1"), ClientStatus: "running", CreateIndex: 50,
		ModifyIndex: 50, NetworkStatus: &api.AllocNetworkStatus{Address: "10.0.0.1"}}
	n.infos["other"] = &api.Allocation{ID: "other", JobID: "web", ClientStatus: "running", CreateIndex: 50}
	n.evals[id("u3")] = []*api.Evaluation{
		{ModifyIndex: 8, FailedTGAllocs: map[string]*api.AllocationMetric{translate.GroupName: {NodesEvaluated: 2}}},
		{ModifyIndex: 9, FailedTGAllocs: map[string]*api.AllocationMetric{translate.GroupName: {NodesEvaluated: 4}}},
	}
	v := watch(t, n)
	v.notified("u0", "u1", "u2", "u3", "u4")
	v.notNotified()
	if got := v.UIDs(); len(got) != 5 {
		t.Errorf("pods %v", got)
	}
	e := v.entry("u0")
	if len(e.Allocs) != 2 || e.Allocs[0].ID != "early" || e.Allocs[1].ID != "late" || e.Job.Name != "ns/"+id("u0") ||
		e.Job.Namespace != "default" {
		t.Errorf("%+v", e)
	}
	if a := v.entry("u1").Allocs[0]; a.NetworkStatus != nil {
		t.Errorf("the list has read a single allocation: %+v", a)
	}
	v.readNetwork("u1")
	v.readNetwork("u2")
	if a := v.entry("u1").Allocs[0]; a.NetworkStatus == nil || a.NetworkStatus.Address != "10.0.0.1" {
		t.Errorf("the running allocation has no network status: %+v", a)
	}
	if a := v.entry("u2").Allocs[0]; a.ID != "collected" {
		t.Errorf("%+v", a)
	}
	if got := v.entry("u3").Unplaced; got != "4 clients evaluated, none fits" {
		t.Errorf("unplaced %q", got)
	}
	if got := v.entry("u4").Unplaced; got != "" {
		t.Errorf("unplaced %q", got)
	}
	if err := v.Err(); err != nil {
		t.Error(err)
	}
	// An entry is a copy.
	e.Allocs[0] = nil
	if v.entry("u0").Allocs[0] == nil {
		t.Error("the caller's copy is the cache's")
	}
}

func TestEvents(t *testing.T) {
	n := newNomad(t)
	v := watch(t, n)
	n.sendJob("web", 101, false)
	n.sendJob("k8s-c2-x", 101, false)
	n.sendAlloc("web", "x", 102, "running")
	n.sendAlloc(id("u"), "a", 102, "pending") // without a job event before it: of a deleted job
	n.sendJob(id("u"), 103, false)
	v.notified("u")
	if e := v.entry("u"); len(e.Allocs) != 0 || e.Job.ModifyIndex != 103 {
		t.Errorf("%+v", e)
	}
	n.sendAlloc(id("u"), "a", 110, "running")
	v.notified("u")
	if a := v.entry("u").Allocs[0]; a.ClientStatus != "running" || a.Job != nil {
		t.Errorf("%+v", a)
	}
	// Old versions, and the same version again, do not notify.
	n.sendAlloc(id("u"), "a", 109, "pending")
	n.sendAlloc(id("u"), "a", 110, "running")
	n.sendJob(id("u"), 102, true)
	n.sendJob(id("u"), 111, true)
	v.notified("u")
	v.notNotified()
	if e := v.entry("u"); e.Allocs[0].ClientStatus != "running" || !e.Job.Stopped {
		t.Errorf("%+v", e)
	}
	n.sendPurged(id("u"), 120)
	v.notified("u")
	v.notExists("u")
	// The evaluation of a stopped job has the same index as the event of the job. The entry stays.
	n.sendJob(id("s"), 121, true)
	v.notified("s")
	n.sendDeregistered(id("s"), 121)
	n.sendJob(id("s"), 122, false)
	v.notified("s")
	// Late events do not recreate the entry of a purged job.
	n.sendAlloc(id("u"), "a", 123, "complete")
	n.send(api.TopicEvaluation, "e", 124, []string{id("u")},
		map[string]any{"Evaluation": map[string]any{"JobID": id("u")}})
	n.sendJob(id("v"), 125, false)
	v.notified("v")
	v.notExists("u")
}

const debuggedUID = "6f1c7a52-3f0e-4f0b-9a51-0d2b1c3e4f51"

// The jobs of ephemeral containers are part of the pod's entry. They are deleted independently.
func TestEphemeralJobs(t *testing.T) {
	n := newNomad(t)
	one := translate.EphemeralJobID(cluster, debuggedUID, "one")
	two := translate.EphemeralJobID(cluster, debuggedUID, "two")
	n.jobs = []*api.JobListStub{jobStub(id(debuggedUID), 10), jobStub(one, 10), jobStub("k8sx-c2-"+debuggedUID+"-one", 10)}
	n.allocs = []*api.AllocationListStub{allocStub(id(debuggedUID), "a", 50, "pending"),
		allocStub(one, "e1", 51, "running")}
	v := watch(t, n)
	v.notified(debuggedUID)
	v.notified(debuggedUID)
	e := v.entry(debuggedUID)
	if len(e.Allocs) != 1 || e.Allocs[0].ID != "a" || len(e.Ephemeral) != 1 || e.Ephemeral["one"].Allocs[0].ID != "e1" {
		t.Fatalf("%+v", e)
	}
	n.change(func() {
		if slices.Contains(n.requests, "/v1/allocation/e1") {
			t.Error("the network of an ephemeral container was read")
		}
	})
	v.Registered(debuggedUID, Job{ID: two, Namespace: "default", CreateIndex: 40, ModifyIndex: 101})
	n.sendAlloc(two, "e2", 102, "running")
	v.notified(debuggedUID)
	if e = v.entry(debuggedUID); e.Ephemeral["two"].Allocs[0].ID != "e2" || len(e.Allocs) != 1 {
		t.Errorf("%+v", e)
	}
	n.sendPurged(one, 103)
	v.notified(debuggedUID)
	n.sendPurged(id(debuggedUID), 104)
	v.notified(debuggedUID)
	// The pod's own job is gone, but the job of the ephemeral container is still there.
	e, ok := v.Get(debuggedUID)
	if ok || len(e.Ephemeral) != 1 || e.Ephemeral["two"].Job.ID != two || !slices.Contains(v.UIDs(), debuggedUID) {
		t.Errorf("%v %+v", ok, e)
	}
	n.change(func() { n.index, n.jobs, n.allocs = 200, nil, nil })
	n.reconnect()
	v.notified(debuggedUID)
	if e, _ := v.Get(debuggedUID); len(e.Ephemeral) != 0 || len(v.UIDs()) != 0 {
		t.Errorf("%+v", e)
	}
}

func TestPurgeOfAFormerJob(t *testing.T) {
	n := newNomad(t)
	v := watch(t, n)
	v.Registered("u", Job{ID: id("u"), Namespace: "default", CreateIndex: 200, ModifyIndex: 200})
	v.notNotified() // the caller knows of the change
	n.sendPurged(id("u"), 150)
	n.sendJob(id("v"), 201, false)
	v.notified("v")
	if e := v.entry("u"); e.Job.CreateIndex != 200 {
		t.Errorf("%+v", e)
	}
	v.Registered("u", Job{ID: id("u"), Namespace: "default", ModifyIndex: 100})
	if e := v.entry("u"); e.Job.ModifyIndex != 200 {
		t.Errorf("an older registration won: %+v", e)
	}
}

// With the reason of its predecessor, a job that Nomad is about to place would be withdrawn.
func TestUnplacedOfAFormerJob(t *testing.T) {
	n := newNomad(t)
	v := watch(t, n)
	check := func(when string, want bool) {
		t.Helper()
		if got := v.entry("u").Unplaced; (got != "") != want {
			t.Errorf("%s: unplaced %q", when, got)
		}
	}
	register := func(index uint64) {
		v.Registered("u", Job{ID: id("u"), Namespace: "default", CreateIndex: index, ModifyIndex: index})
	}
	fail := func(index, job uint64) {
		n.send(api.TopicEvaluation, "e", index, []string{id("u")}, map[string]any{"Evaluation": map[string]any{
			"JobID": id("u"), "JobModifyIndex": job, "FailedTGAllocs": map[string]any{"pod": map[string]any{"NodesEvaluated": 3}},
		}})
	}
	register(150)
	fail(151, 150)
	v.notified("u")
	check("the first job", true)
	register(200)
	check("its successor", false)
	fail(201, 150)
	n.sendJob(id("v"), 202, false)
	v.notified("v")
	check("after a late evaluation", false)
}

func TestUnplaced(t *testing.T) {
	n := newNomad(t)
	v := watch(t, n)
	eval := func(index uint64, failed map[string]any) {
		n.send(api.TopicEvaluation, "e", index, []string{id("u")},
			map[string]any{"Evaluation": map[string]any{"JobID": id("u"), "FailedTGAllocs": failed}})
	}
	n.sendJob(id("u"), 101, false)
	v.notified("u")
	eval(102, map[string]any{"pod": map[string]any{"NodesEvaluated": 3}})
	v.notified("u")
	if got := v.entry("u").Unplaced; got != "3 clients evaluated, none fits" {
		t.Errorf("unplaced %q", got)
	}
	eval(103, map[string]any{"pod": map[string]any{"NodesEvaluated": 3}}) // no change
	eval(104, nil)
	n.sendAlloc(id("u"), "a", 105, "running")
	v.notified("u")
	if got := v.entry("u").Unplaced; got != "" {
		t.Errorf("a placed pod is unplaced: %q", got)
	}
	// While an allocation is running, an evaluation that finds no place for another one is ignored.
	eval(106, map[string]any{"pod": map[string]any{"NodesEvaluated": 3}})
	n.sendJob(id("w"), 107, false)
	v.notified("w")
	if got := v.entry("u").Unplaced; got != "" {
		t.Errorf("a running pod is unplaced: %q", got)
	}
}

func TestBrokenEventIsSkipped(t *testing.T) {
	n := newNomad(t)
	v := watch(t, n)
	for _, topic := range []api.Topic{api.TopicJob, api.TopicAllocation, api.TopicEvaluation} {
		n.send(topic, id("u"), 101, []string{id("u")}, "not an object")
		n.send(topic, id("u"), 101, nil, map[string]any{})
	}
	n.sendJob(id("u"), 102, false)
	v.notified("u")
}

func TestListsAgain(t *testing.T) {
	n := newNomad(t)
	n.jobs = []*api.JobListStub{jobStub(id("stays"), 10), jobStub(id("goes"), 10), jobStub(id("stops"), 10)}
	n.allocs = []*api.AllocationListStub{allocStub(id("stays"), "a", 50, "running")}
	n.infos["a"] = &api.Allocation{ID: "a", JobID: id("stays"), ClientStatus: "running", CreateIndex: 50,
		ModifyIndex: 50, NetworkStatus: &api.AllocNetworkStatus{Address: "10.0.0.1"}}
	v := watch(t, n)
	v.notified("stays", "goes", "stops")
	v.readNetwork("stays")
	v.Registered("new", Job{ID: id("new"), Namespace: "default", ModifyIndex: 1000})
	n.change(func() {
		n.index = 200
		n.jobs = []*api.JobListStub{jobStub(id("stays"), 10), jobStub(id("stops"), 150)}
		n.jobs[1].Stop = true
		n.allocs[0] = allocStub(id("stays"), "a", 50, "running")
		n.allocs[0].ModifyIndex = 160
		n.allocs[0].ClientStatus = "complete"
		n.requests = nil
	})
	n.reconnect()
	v.notified("stays", "goes", "stops")
	v.notExists("goes")
	if a := v.entry("stays").Allocs[0]; a.ClientStatus != "complete" || a.NetworkStatus == nil {
		t.Errorf("%+v", a)
	}
	if !v.entry("stops").Job.Stopped {
		t.Error("the job is not stopped in the cache")
	}
	// The job was registered after the list.
	v.entry("new")
	n.change(func() {
		if slices.Contains(n.requests, "/v1/allocation/a") {
			t.Error("an allocation with a known network status was read again")
		}
	})
	// The same list does not notify again.
	n.reconnect()
	n.sendJob(id("mark"), 300, false)
	v.notified("mark")
	v.notNotified()
}

func TestTroubleIsTold(t *testing.T) {
	n := newNomad(t)
	n.jobs = []*api.JobListStub{jobStub(id("u"), 10)}
	n.allocs = []*api.AllocationListStub{allocStub(id("u"), "a", 50, "running")}
	n.infos["a"] = &api.Allocation{ID: "a", JobID: id("u"), ClientStatus: "running", CreateIndex: 50, ModifyIndex: 50}
	v := watch(t, n)
	v.notified("u")
	for _, path := range []string{"/v1/jobs", "/v1/allocations", "/v1/allocation/a"} {
		n.change(func() { n.fail[path] = http.StatusInternalServerError })
		n.reconnect()
		v.eventually("the failure of "+path+" is not reported", func() bool { return v.Err() != nil })
		v.entry("u") // the entry is kept
		n.change(func() { n.fail = map[string]int{} })
		v.eventually("the cache does not recover from the failure of "+path, func() bool { return v.Err() == nil })
	}
	n.change(func() { n.allocs = nil; n.fail["/v1/job/"+id("u")+"/evaluations"] = http.StatusForbidden })
	n.reconnect()
	v.eventually("the failure of evaluations is not reported", func() bool { return v.Err() != nil })
	v.notNotified()
}

func TestWaitForSyncEndsWithItsContext(t *testing.T) {
	client, err := api.NewClient(&api.Config{Address: "http://127.0.0.1:1"})
	if err != nil {
		t.Fatal(err)
	}
	c := New(client, []string{"default"}, cluster, func(types.UID) {}, nil)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if err := c.WaitForSync(ctx); err == nil {
		t.Error("synced without a list")
	}
}

// From 1.8 on, Nomad reports a garbage-collected job only on the Job topic.
func TestCollectedJob(t *testing.T) {
	n := newNomad(t)
	v := watch(t, n)
	n.sendJob(id("u"), 101, true)
	v.notified("u")
	n.send(api.TopicJob, id("u"), 102, nil,
		map[string]any{"Job": map[string]any{"ID": id("u"), "ModifyIndex": 101, "Stop": true}, "Deleted": true})
	v.notified("u")
	v.notExists("u")
}

// Refresh drops what Nomad has deleted without an event, and only for its pod.
func TestRefresh(t *testing.T) {
	n := newNomad(t)
	n.jobs = []*api.JobListStub{jobStub(id("u"), 10), jobStub(id("other"), 10)}
	n.allocs = []*api.AllocationListStub{allocStub(id("u"), "a", 50, "running")}
	v := watch(t, n)
	v.notified("u", "other")
	for _, jobs := range []int{1, 0} {
		n.change(func() { n.jobs, n.allocs = n.jobs[:jobs], nil })
		found, err := v.Refresh(t.Context(), "default", "u")
		v.notified("u")
		if e, cached := v.Get("u"); err != nil || found != (jobs > 0) || cached != found || len(e.Allocs) > 0 {
			t.Errorf("with %d jobs: found is %t (error: %v), and the entry is %+v", jobs, found, err, e)
		}
	}
	v.entry("other")
}
