package pods

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/record"
	clocktesting "k8s.io/utils/clock/testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podagents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/heldclaims"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// fakeNomad is a Nomad API server that records the requests.
type fakeNomad struct {
	*httptest.Server
	mu       sync.Mutex
	requests []string
	// answers are the answers to certain requests. With status 0, there is no answer.
	answers map[string]answer
	vars    map[string]api.VariableItems // by path
	jobs    map[string]bool
	events  chan string
	index   uint64 // counts the calls of [fixture.place]
	// collected are the paths of the requests to delete an allocation.
	collected []string
}

type answer struct {
	status int
	body   string
}

func newNomad(t *testing.T) *fakeNomad {
	n := &fakeNomad{answers: map[string]answer{}, vars: map[string]api.VariableItems{}, jobs: map[string]bool{},
		events: make(chan string, 100)}
	n.Server = httptest.NewServer(n)
	t.Cleanup(func() { n.CloseClientConnections(); n.Close() })
	return n
}

func (n *fakeNomad) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/v1/event/stream" {
		n.stream(w, r)
		return
	}
	if strings.HasSuffix(r.URL.Path, "/gc") {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.collected = append(n.collected, r.URL.Path)
		_, _ = io.WriteString(w, "{}")
		return
	}
	body, _ := io.ReadAll(r.Body)
	n.mu.Lock()
	defer n.mu.Unlock()
	path := strings.TrimPrefix(r.URL.Path, "/v1/")
	what := r.Method + " " + path
	if r.URL.Query().Get("purge") == "true" {
		what += " purge"
	}
	defer func() { n.requests = append(n.requests, what) }()
	if a, ok := n.answers[what]; ok {
		if a.status == 0 {
			n.mu.Unlock()
			<-r.Context().Done()
			n.mu.Lock()
			return
		}
		http.Error(w, a.body, a.status)
		return
	}
	w.Header().Set("X-Nomad-Index", "10")
	w.Header().Set("X-Nomad-LastContact", "0")
	var out any
	switch {
	case what == "PUT jobs":
		out = n.register(w, body, &what)
	case path == "jobs" || path == "allocations" || strings.HasSuffix(path, "/evaluations") ||
		strings.HasSuffix(path, "/allocations"):
		out = []any{}
	case strings.HasPrefix(path, "var/"):
		out = n.variable(r.Method, strings.TrimPrefix(path, "var/"), body, &what)
	case path == "vars":
		out = n.list(r.URL.Query().Get("prefix"))
	case strings.HasPrefix(what, "GET job/"):
		if !n.jobs[strings.TrimPrefix(path, "job/")] {
			http.Error(w, "job not found", http.StatusNotFound)
			return
		}
		out = api.Job{}
	case strings.HasPrefix(what, "DELETE job/"):
		out = api.JobDeregisterResponse{}
	case strings.HasSuffix(path, "/signal"):
		what += " " + signal(body)
		out = struct{}{}
	case strings.HasSuffix(path, "/restart"):
		var req struct{ TaskName string }
		_ = json.Unmarshal(body, &req)
		what += " " + req.TaskName
		out = struct{}{}
	default:
		http.NotFound(w, r)
		return
	}
	if out != nil {
		_ = json.NewEncoder(w).Encode(out)
	}
}

func signal(body []byte) string {
	var req api.AllocSignalRequest
	_ = json.Unmarshal(body, &req)
	return req.Task + " " + req.Signal
}

func (n *fakeNomad) register(w http.ResponseWriter, body []byte, what *string) any {
	var req api.JobRegisterRequest
	_ = json.Unmarshal(body, &req)
	*what += fmt.Sprintf(" %s enforce=%v@%d", *req.Job.ID, req.EnforceIndex, req.JobModifyIndex)
	if n.jobs[*req.Job.ID] {
		http.Error(w, api.RegisterEnforceIndexErrPrefix+" 0: job already exists", http.StatusInternalServerError)
		return nil
	}
	n.jobs[*req.Job.ID] = true
	return api.JobRegisterResponse{JobModifyIndex: 20}
}

func (n *fakeNomad) variable(method, path string, body []byte, what *string) any {
	switch method {
	case http.MethodPut:
		var v api.Variable
		_ = json.Unmarshal(body, &v)
		n.vars[path] = v.Items
		return v
	case http.MethodDelete:
		delete(n.vars, path)
	}
	return api.Variable{Path: path, Items: n.vars[path]}
}

func (n *fakeNomad) list(prefix string) any {
	out := []api.VariableMetadata{}
	for path := range n.vars {
		if strings.HasPrefix(path, prefix) {
			out = append(out, api.VariableMetadata{Namespace: "default", Path: path})
		}
	}
	slices.SortFunc(out, func(a, b api.VariableMetadata) int { return strings.Compare(a.Path, b.Path) })
	return out
}

func (n *fakeNomad) stream(w http.ResponseWriter, r *http.Request) {
	for line := "{}"; ; {
		_, _ = io.WriteString(w, line+"\n")
		w.(http.Flusher).Flush()
		select {
		case line = <-n.events:
		case <-r.Context().Done():
			return
		}
	}
}

func (n *fakeNomad) send(topic api.Topic, key string, index uint64, payload any) {
	out, err := json.Marshal(map[string]any{"Index": index, "Events": []any{
		map[string]any{"Topic": topic, "Key": key, "Index": index, "Payload": map[string]any{string(topic): payload}},
	}})
	if err != nil {
		panic(err)
	}
	n.events <- string(out)
}

// take returns the requests since the last call.
func (n *fakeNomad) take() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	out := n.requests
	n.requests = nil
	return out
}

func (n *fakeNomad) answer(what string, status int, body string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.answers[what] = answer{status, body}
}

func (n *fakeNomad) resetAnswers() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.answers = map[string]answer{}
}

type testNode struct {
	profile translate.NodeProfile
	volumes map[string][]string
}

func (n testNode) Name() string                    { return n.profile.Name }
func (n testNode) Profile() translate.NodeProfile  { return n.profile }
func (n testNode) HostIP(string) string            { return "192.0.2.1" }
func (n testNode) HostVolume(name string) []string { return n.volumes[name] }

// fixture is a Controller that does not run. The test calls its methods.
type fixture struct {
	reservations []heldclaims.Report
	*Controller
	t      *testing.T
	kube   *fake.Clientset
	nomad  *fakeNomad
	clock  *clocktesting.FakeClock
	events *record.FakeRecorder
	// workers is for the next controller.
	workers int
	// volumes are the paths of the clients' host volumes, by name.
	volumes map[string][]string
	// logs are the logs of containers by runtimespec.LogName.
	logs map[string]string
	// runs are the records of containers by agentapi.ContainerName. unreported is set if the agent has not reported yet.
	runs       map[string]agentapi.Run
	unreported bool
	// mirrored has the records of the other containers, from [fixture.mirror]. There are none if behind is set.
	mirrored sync.Map
	behind   bool
	// errors is the standard error of qemu. errorsError is the error of a request for it.
	errors      string
	errorsError error
	// sent are the requests to agents. agentError is the error of each request.
	sent       []string
	agentError error
	// exitCodes are the exit codes that agents were sent.
	exitCodes []agentapi.ExitCode
	// answerFiles delays the answer to files until it is closed, unless it is nil.
	answerFiles chan struct{}
	// filesTake is how far the clock advances while the agent writes files.
	filesTake time.Duration
	// podRuns is the answer of PodRuns.
	podRuns bool
	// unmountRequests gets the pod of each request to unmount, which waits until the test has read it.
	unmountRequests chan types.UID
}

// fakeAgents answers all requests from the fixture.
type fakeAgents struct{ r *fixture }

var _ podagents.Agents = fakeAgents{}

func (a fakeAgents) Log(_ context.Context, _ string, q agentapi.LogRequest) (io.ReadCloser, error) {
	return io.NopCloser(strings.NewReader(a.r.logs[q.Name])), nil
}

func (a fakeAgents) WriteVolumes(_ context.Context, p agents.Pod, list []byte) error {
	if a.r.answerFiles != nil {
		<-a.r.answerFiles
	}
	if a.r.filesTake > 0 {
		a.r.clock.Step(a.r.filesTake)
	}
	a.r.sent = append(a.r.sent, p.Allocation+" "+string(list))
	return a.r.agentError
}

func (a fakeAgents) Runs(_ string, names []string) (map[string]agentapi.Run, bool) {
	runs := map[string]agentapi.Run{}
	for _, name := range names {
		if run, ok := a.r.mirrored.Load(name); ok && !a.r.behind && !a.r.unreported {
			runs[name] = run.(agentapi.Run)
		}
	}
	maps.Copy(runs, a.r.runs)
	return runs, !a.r.unreported
}

// mirror makes the agent report the runs that an allocation shows.
func (r *fixture) mirror(a *api.Allocation) {
	for task, ts := range a.TaskStates {
		run := agentapi.Run{Image: "sha256:1"}
		run.Start("1", int(ts.Restarts), ts.StartedAt)
		if e := translate.LastEnd(ts); e != nil && ts.State != "running" {
			run.End("", time.Unix(0, e.Time))
			run.Restarts, run.Last().Code = max(0, run.Restarts-1), new(translate.ExitCode(e))
		}
		r.mirrored.Store(agentapi.ContainerName(a.ID, task), run)
	}
}

func (r *fixture) newPass(pod *corev1.Pod, e allocs.Entry, registered bool) *pass.Pass {
	for _, job := range append(slices.Collect(maps.Values(e.Ephemeral)), e) {
		for _, a := range job.Allocs {
			r.mirror(a)
		}
	}
	p := r.observer.observe(pod, e, registered)
	r.observer.remember(p)
	return p
}

func (a fakeAgents) Done(_ context.Context, _, container string) error {
	a.r.sent = append(a.r.sent, "done "+container)
	return a.r.agentError
}

func (a fakeAgents) SetExitCode(_ context.Context, _ string, exit agentapi.ExitCode) error {
	a.r.exitCodes = append(a.r.exitCodes, exit)
	return a.r.agentError
}

func (a fakeAgents) Stop(_ context.Context, p agents.Pod, by time.Time) error {
	a.r.sent = append(a.r.sent, fmt.Sprintf("stop %s by %s", p.Allocation, by.Sub(epoch)))
	return a.r.agentError
}

func (a fakeAgents) BlockStarts(_ context.Context, p agents.Pod) error {
	a.r.sent = append(a.r.sent, "block "+p.Allocation)
	return a.r.agentError
}

func (a fakeAgents) SetDeadline(_ context.Context, _ agents.Pod, d podruns.Deadline) error {
	a.r.sent = append(a.r.sent, fmt.Sprintf("deadline %s", d.Stop.Sub(epoch)))
	return a.r.agentError
}

func (a fakeAgents) Errors(context.Context, string, string) (string, error) {
	return a.r.errors, a.r.errorsError
}

func (a fakeAgents) KillVM(_ context.Context, _, vm string) error {
	a.r.sent = append(a.r.sent, "cut "+vm)
	return a.r.agentError
}

func (a fakeAgents) PodRuns(string, types.UID) bool { return a.r.podRuns }

func (a fakeAgents) Mount(_ context.Context, p agents.Pod, _ []byte) error {
	a.r.sent = append(a.r.sent, "mount "+p.Allocation)
	return a.r.agentError
}

func (a fakeAgents) Unmount(ctx context.Context, _ string, pod types.UID) error {
	select {
	case a.r.unmountRequests <- pod:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (a fakeAgents) RemoveImages(context.Context, string, agentapi.FileSystem) (int, error) {
	return 0, a.r.agentError
}

func (a fakeAgents) MeasureClaims(
	context.Context, string, agentapi.ClaimsRequest,
) (map[string]agentapi.ClaimUsage, error) {
	return nil, a.r.agentError
}

func (a fakeAgents) KeepReservation(_ context.Context, p agents.Pod, r heldclaims.Record) error {
	a.r.reservations = append(a.r.reservations, heldclaims.Report{Record: r, Client: p.Client, Allocation: p.Allocation, Active: true})
	return a.r.agentError
}

func (a fakeAgents) Reservations(wanted func(string, *heldclaims.Record) bool) (reports []heldclaims.Report) {
	for _, r := range a.r.reservations {
		if wanted(r.Client, &r.Record) {
			reports = append(reports, r)
		}
	}
	return reports
}

func (a fakeAgents) SetReserve(context.Context, string, agentapi.Amount) error { return a.r.agentError }

var epoch = time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)

func newFixture(t *testing.T) *fixture {
	t.Helper()
	r := &fixture{
		t: t, kube: fake.NewClientset(), nomad: newNomad(t), clock: clocktesting.NewFakeClock(epoch),
		events: record.NewFakeRecorder(1000), logs: map[string]string{}, runs: map[string]agentapi.Run{},
		unmountRequests: make(chan types.UID),
	}
	r.restart()
	return r
}

// restart replaces the Controller by a new one, as after a crash.
func (r *fixture) restart() {
	r.t.Helper()
	client, err := api.NewClient(&api.Config{Address: r.nomad.URL})
	if err != nil {
		r.t.Fatal(err)
	}
	c := config.Config{VirtualNodes: []config.VirtualNode{{Name: "n"}}}
	c.Complete()
	r.Controller = New(Options{
		Kube: r.kube, AsNode: connect.NodeClients{"n": r.kube}, Nomad: client, Agents: fakeAgents{r}, Cluster: "c1",
		Nodes:    []Node{testNode{config.Profile(c.VirtualNodes[0]), r.volumes}},
		Recorder: r.events, Clock: r.clock, Log: hclog.NewNullLogger(), OrphanGuard: 10 * time.Minute, Workers: cmp.Or(r.workers, 2),
	})
	r.deliverer.runCtx = r.t.Context()
	r.Ledger.Load(nil)
}

// overwrite replaces a value for all steps that point to it.
func overwrite[T any](old, value *T) { *old = *value }

func (r *fixture) setFleet(f *fleet.Fleet) { overwrite(r.Fleet, f) }

// pod creates a pod in the API server and in the cache.
func (r *fixture) pod(change func(*corev1.Pod)) *corev1.Pod {
	r.t.Helper()
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "p", Namespace: "ns", UID: "u"}}
	pod.Spec = corev1.PodSpec{
		NodeName: "n", RestartPolicy: corev1.RestartPolicyAlways, DNSPolicy: corev1.DNSClusterFirst,
		TerminationGracePeriodSeconds: new(int64(30)),
		Containers:                    []corev1.Container{{Name: "web", Image: "img"}},
	}
	pod.Status.Phase = corev1.PodPending
	if change != nil {
		change(pod)
	}
	created, err := r.kube.CoreV1().Pods("ns").Create(r.t.Context(), pod, metav1.CreateOptions{})
	if err != nil {
		r.t.Fatal(err)
	}
	r.cachePod(created)
	return created
}

// cachePod adds a pod to the cache.
func (r *fixture) cachePod(pod *corev1.Pod) {
	r.t.Helper()
	if err := r.pods.informers[0].GetIndexer().Add(pod); err != nil {
		r.t.Fatal(err)
	}
}

// read returns the pod from the API server, and updates the cache.
func (r *fixture) read(pod *corev1.Pod) *corev1.Pod {
	r.t.Helper()
	got, err := r.kube.CoreV1().Pods(pod.Namespace).Get(r.t.Context(), pod.Name, metav1.GetOptions{})
	if err != nil {
		r.t.Fatal(err)
	}
	r.cachePod(got)
	return got
}

const jobID, dockerRecord = "k8s-c1-u", `{"driver":"docker"}`

func podJob() allocs.Job {
	return allocs.Job{
		ID: jobID, Name: "ns/p", Namespace: "default", CreateIndex: 20, ModifyIndex: 20, Layout: translate.LayoutInputs,
	}
}

// entry returns an entry with the pod's job and one allocation.
func entry(status string, tasks map[string]*api.TaskState) allocs.Entry {
	return allocs.Entry{Job: podJob(), Allocs: []*api.Allocation{newAlloc("a1", status, tasks)}}
}

func newAlloc(id, status string, tasks map[string]*api.TaskState) *api.Allocation {
	return &api.Allocation{
		ID: id, CreateIndex: 21, Namespace: "default", NodeID: "client", NodeName: "client-1", JobID: jobID,
		ClientStatus: status, DesiredStatus: "run", TaskStates: tasks,
	}
}

type tasks = map[string]*api.TaskState

func running(restarts uint64, since time.Time) *api.TaskState {
	return &api.TaskState{State: "running", Restarts: restarts, StartedAt: since}
}

func ended(code int, since, at time.Time) *api.TaskState {
	return &api.TaskState{State: "dead", Failed: code != 0, StartedAt: since,
		Events: []*api.TaskEvent{terminated(code, at)}}
}

func crashed(code int, restarts uint64, since, at time.Time) *api.TaskState {
	return &api.TaskState{State: "pending", Restarts: restarts, StartedAt: since,
		Events: []*api.TaskEvent{terminated(code, at)}}
}

func unstarted(restarts uint64, at time.Time) *api.TaskState {
	return &api.TaskState{State: "pending", Restarts: restarts, Events: []*api.TaskEvent{
		{Type: api.TaskDriverFailure, Time: at.UnixNano(), DisplayMessage: "Failed to pull"},
	}}
}

func terminated(code int, at time.Time) *api.TaskEvent {
	return &api.TaskEvent{Type: api.TaskTerminated, Time: at.UnixNano(),
		Details: map[string]string{"exit_code": fmt.Sprint(code)}}
}

// wantRequests checks the requests to Nomad since the last call.
func (r *fixture) wantRequests(want ...string) {
	r.t.Helper()
	if got := r.nomad.take(); !slices.Equal(got, want) {
		r.t.Errorf("requests to Nomad:\n  %s\nwant:\n  %s", strings.Join(got, "\n  "), strings.Join(want, "\n  "))
	}
}

// started is the event of a started container. Tests that look for other events skip it.
const started = "Normal Started"

// wantEvent checks the beginning of the next event.
func (r *fixture) wantEvent(want string) {
	r.t.Helper()
	select {
	case got := <-r.events.Events:
		if strings.HasPrefix(got, started) && want != started {
			r.wantEvent(want)
			return
		}
		if !strings.HasPrefix(got, want) {
			r.t.Errorf("event %q, want %q", got, want)
		}
	default:
		r.t.Errorf("no event %q", want)
	}
}

func (r *fixture) wantNoEvent() {
	r.t.Helper()
	select {
	case got := <-r.events.Events:
		if strings.HasPrefix(got, started) {
			r.wantNoEvent()
			return
		}
		r.t.Errorf("event %q", got)
	default:
	}
}

func (r *fixture) must(requeueAfter time.Duration, err error) time.Duration {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
	return requeueAfter
}

// patches returns all status patches.
func (r *fixture) patches() []string {
	var out []string
	for _, a := range r.kube.Actions() {
		if p, ok := a.(interface{ GetPatch() []byte }); ok && a.GetSubresource() == "status" {
			out = append(out, string(p.GetPatch()))
		}
	}
	return out
}

// unregistered returns a pass for a pod without a job.
func (r *fixture) unregistered(pod *corev1.Pod) *pass.Pass {
	return r.newPass(pod, allocs.Entry{}, false)
}

// mustSync syncs a pod with an entry, and returns the requested delay.
func (r *fixture) mustSync(pod *corev1.Pod, e allocs.Entry) time.Duration {
	r.t.Helper()
	p := r.newPass(r.read(pod), e, true)
	if p.FailedToStart() {
		return r.must(r.starter.recreateJob(r.t.Context(), p))
	}
	return r.must(r.runner.sync(r.t.Context(), p))
}

// addJob adds a job to the cache, as its event does.
func (r *fixture) addJob(uid types.UID, name string) allocs.Entry {
	j := podJob()
	j.ID, j.Name = translate.JobID("c1", uid), name
	j.Admission = dockerRecord
	if pod := r.pods.get(uid); pod != nil {
		j.Admission = fmt.Sprintf(`{"driver":%q}`, r.observer.driver(pod))
	}
	r.jobs.Registered(uid, j)
	return allocs.Entry{Job: j}
}

// wantAgentCalls checks the requests to agents since the last call, without lists of files.
func (r *fixture) wantAgentCalls(want ...string) {
	r.t.Helper()
	r.sent = slices.DeleteFunc(r.sent, func(s string) bool { return strings.Contains(s, " {") })
	if !slices.Equal(r.sent, want) {
		r.t.Errorf("sent to agents: %q, want %q", r.sent, want)
	}
	r.sent = nil
}

// setRun sets the record of container web: a run that has ended and, unless next is zero, a new one.
func (r *fixture) setRun(started, ended time.Time, message string, next time.Time) {
	run := agentapi.Run{Image: "sha256:1"}
	run.Start("1", 0, started)
	run.End(message, ended)
	if !next.IsZero() {
		run.Start("2", 1, next)
	}
	r.runs["web-a1"] = run
}

const second = time.Second

var ctx = context.Background()

func (a fakeAgents) KillStray(_ context.Context, _, container string) error {
	a.r.sent = append(a.r.sent, "kill stray "+container)
	return a.r.agentError
}
