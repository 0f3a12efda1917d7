package pass

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

var now = time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)

// world is all that the observer reads for a pod with the container "web".
type world struct {
	pod                                  corev1.Pod
	entry                                allocs.Entry
	node                                 translate.NodeProfile
	driver                               string
	client                               Client
	marks                                Marks
	runs                                 map[string]agentapi.Run
	unreported, lost, surplus, pressured bool
}

// option is one value of an input.
type option struct {
	name string
	set  func(*world)
}

// inputs has the values of each input of [Decide], in the order in which they are set.
var inputs = [][]option{
	{
		{"new", func(*world) {}},
		{"started", started},
		{"finished", func(w *world) { started(w); w.pod.Status.Phase = corev1.PodSucceeded }},
	},
	{
		{"wanted", func(*world) {}},
		{"deleted", func(w *world) { w.pod.DeletionTimestamp = &metav1.Time{Time: now} }},
	},
	{
		{"no deadline", func(*world) {}},
		{"overdue", func(w *world) {
			w.pod.Spec.ActiveDeadlineSeconds, w.pod.Status.StartTime = new(int64(1)), &metav1.Time{Time: now.Add(-time.Hour)}
		}},
	},
	{
		{"container", func(*world) {}},
		{"first layout", func(w *world) { w.entry.Job.Layout = translate.LayoutVersion }},
		{"VM", func(w *world) { w.driver = translate.DriverQemu }},
		{"mock", func(w *world) { w.driver = translate.DriverMock }},
	},
	{
		{"no Node", func(w *world) { w.entry, w.node.VirtualNode = allocs.Entry{}, "pool" }},
		{"no job", func(w *world) { w.entry = allocs.Entry{} }},
		{"unplaced", func(*world) {}},
		{"pending", placed(api.AllocClientStatusPending, api.TaskState{State: "pending"})},
		{"running", placed(api.AllocClientStatusRunning, runningTask)},
		{"complete", placed(api.AllocClientStatusComplete, api.TaskState{
			State: "dead", StartedAt: began, Events: []*api.TaskEvent{
				{Type: api.TaskTerminated, Time: ended.UnixNano(), Details: map[string]string{"exit_code": "0"}},
			},
		})},
		{"canceled", placed(api.AllocClientStatusComplete, api.TaskState{State: "dead"})},
		{"failed start", placed(api.AllocClientStatusFailed, api.TaskState{
			State: "dead", Failed: true, Events: []*api.TaskEvent{{Type: api.TaskDriverFailure}},
		})},
		{"unknown", placed(api.AllocClientStatusUnknown, runningTask)},
		{"lost", func(w *world) { placed(api.AllocClientStatusLost, runningTask)(w); w.lost = true }},
		{"replaced", func(w *world) {
			placed(api.AllocClientStatusRunning, runningTask)(w)
			w.entry.Allocs = append(w.entry.Allocs, &api.Allocation{ID: "a2", DesiredStatus: api.AllocDesiredStatusRun})
		}},
		{"preempted", func(w *world) {
			placed(api.AllocClientStatusRunning, runningTask)(w)
			w.entry.Allocs[0].DesiredStatus = api.AllocDesiredStatusEvict
		}},
		{"not needed", func(w *world) {
			placed(api.AllocClientStatusRunning, runningTask)(w)
			w.entry.Allocs[0].DesiredStatus = api.AllocDesiredStatusStop
		}},
	},
	{
		{"not stopped", func(*world) {}},
		{"stopped", func(w *world) { w.entry.Job.Stopped = w.entry.Job.ID != "" }},
	},
	{
		{"no record", func(*world) {}},
		{"runs", record(func(r *agentapi.Run) { r.Start("1", 0, began) })},
		{"exited", record(exit)},
		{"signalled", record(func(r *agentapi.Run) { exit(r); r.Last().Interrupted = true })},
		{"held back", record(func(r *agentapi.Run) { r.Sleeper, r.MachineType = "1", "pc-i440fx-7.2" })},
	},
	{
		{"connected", func(*world) {}},
		{"silent", func(w *world) { w.client.Connected, w.unreported, w.runs = false, true, nil }},
		{"gone", func(w *world) { w.client = Client{Gone: true} }},
	},
	{
		{"no history", func(*world) {}},
		{"long wait", func(w *world) { w.marks.ExitPending, w.marks.Unrecorded = began, began }},
		{"surplus", func(w *world) { w.surplus = true }},
		{"pressured", func(w *world) { w.pressured = true }},
		{"shortage", func(w *world) { w.marks.Shortage = "full" }},
		{"disruption in memory", func(w *world) { w.marks.Disruption = Because(ReasonNetworkLost, "why") }},
		{"disruption in status", func(w *world) { w.pod.Status.Reason = ReasonNetworkLost }},
		{"withdrawn", func(w *world) { withdrawal(w, createIndex, "RoomChanged") }},
		{"withdrawal intended", func(w *world) { w.marks.Withdrawal = Withdrawal{createIndex, Because("Resized", ""), false} }},
		{"held VM withdrawn", func(w *world) { withdrawal(w, createIndex, ReasonMachineType) }},
		{"earlier job withdrawn", func(w *world) { withdrawal(w, createIndex-1, "RoomChanged") }},
	},
}

const createIndex = 20

var (
	began, ended = now.Add(-2 * time.Hour), now.Add(-90 * time.Minute)
	runningTask  = api.TaskState{State: "running", StartedAt: began}
)

func started(w *world) {
	w.pod.Status.Phase = corev1.PodRunning
	w.pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "web", ContainerID: translate.ContainerID("a1", "web")}}
}

func placed(status string, task api.TaskState) func(*world) {
	return func(w *world) {
		w.entry.Allocs = []*api.Allocation{{
			ID: "a1", NodeID: "x", ClientStatus: status, DesiredStatus: api.AllocDesiredStatusRun,
			TaskStates: map[string]*api.TaskState{"web": &task},
		}}
	}
}

func record(change func(*agentapi.Run)) func(*world) {
	var run agentapi.Run
	run.Allocation = "a1"
	change(&run)
	runs := map[string]agentapi.Run{"web-a1": run}
	return func(w *world) { w.runs = runs }
}

func exit(r *agentapi.Run) {
	r.Start("1", 0, began)
	r.End("", ended)
	r.Last().Code = new(int32(0))
}

func withdrawal(w *world, job uint64, reason string) {
	p := Pass{Pod: &w.pod, Entry: allocs.Entry{Job: allocs.Job{CreateIndex: job}}}
	why := Because(reason, "why")
	w.pod.Status, w.marks.Withdrawal = p.WithdrawnStatus(why), Withdrawal{job, why, true}
}

func newWorld(options ...option) *world {
	w := &world{
		entry:  allocs.Entry{Job: allocs.Job{ID: "job", CreateIndex: createIndex, Layout: translate.LayoutInputs}},
		driver: translate.DriverDocker, client: Client{ExpectsAgent: true, Connected: true},
	}
	w.client.ID, w.client.Eligible = "x", true
	w.pod.Spec = corev1.PodSpec{RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{{Name: "web"}}}
	w.pod.Status.Phase = corev1.PodPending
	for _, o := range options {
		o.set(w)
	}
	return w
}

// named returns the options with the names in a list, such as "started, running".
func named(t *testing.T, list string) (options []option) {
	names := strings.Split(list, ", ")
	for _, o := range slices.Concat(inputs...) {
		if slices.Contains(names, o.name) {
			options = append(options, o)
		}
	}
	if len(options) != len(names) {
		t.Fatalf("a name in %q is unknown", list)
	}
	return options
}

func describe(options []option) string {
	var names []string
	for _, o := range options {
		names = append(names, o.name)
	}
	return strings.Join(names, ", ")
}

// combinations yields each choice of one option for each input. It reuses the slice.
func combinations(yield func([]option) bool) {
	choice := make([]option, len(inputs))
	var choose func(int) bool
	choose = func(i int) bool {
		if i == len(inputs) {
			return yield(choice)
		}
		for _, choice[i] = range inputs[i] {
			if !choose(i + 1) {
				return false
			}
		}
		return true
	}
	choose(0)
}

// pass does what the observer and the placer do.
func (w *world) pass() *Pass {
	p := New(&w.pod, w.entry, w.entry.Job.ID != "", admission.Record{Driver: w.driver}, w.node)
	p.Now, p.Marks, p.Lost, p.Surplus, p.Pressured = now, w.marks, w.lost, w.surplus, w.pressured
	if p.Alloc != nil {
		p.Client = w.client
	}
	if p.RecordNames() == nil {
		p.SetRecords(nil, true)
	} else {
		p.SetRecords(w.runs, !w.unreported)
	}
	return p
}
