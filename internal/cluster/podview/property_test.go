package podview

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// moment is what has really happened to a container so far, and what Nomad and the agent would report.
type moment struct {
	starts             int32
	running, succeeded bool
	task               api.TaskState
	run                agentapi.Run
}

// life is a random history of a pod's only container.
type life struct {
	*rand.Rand
	moment
	driver  string
	now     time.Time
	history []moment
}

func (l *life) step() {
	l.history, l.now = append(l.history, l.moment), l.now.Add(time.Duration(1+l.IntN(2000))*time.Millisecond)
	l.run.Ends, l.task.Events = slices.Clone(l.run.Ends), slices.Clone(l.task.Events)
}

// event adds an event. Nomad keeps the last ten.
func (l *life) event(kind, state string, code int32) {
	events := append(l.task.Events, &api.TaskEvent{Type: kind, Time: l.now.UnixNano(), ExitCode: int(code)})
	l.task.State, l.task.Events = state, events[max(0, len(events)-10):]
	switch kind {
	case api.TaskStarted:
		l.task.StartedAt = l.now
	case api.TaskRestarting:
		l.task.Restarts++
	}
	l.step()
}

// wait adds failed pulls and sleepers.
func (l *life) wait() {
	for l.driver == translate.DriverDocker && l.IntN(2) == 0 {
		if l.IntN(2) == 0 {
			l.event(api.TaskDriverFailure, "pending", 0)
		} else {
			l.event(api.TaskStarted, taskRunning, 0)
			l.event(api.TaskTerminated, taskRunning, runtimespec.WaitCode)
		}
		l.event(api.TaskRestarting, "pending", 0)
	}
}

// runOnce adds a run, which Nomad stops if interrupted is true.
func (l *life) runOnce(code int32, interrupted bool) {
	vm := l.driver == translate.DriverQemu
	if vm {
		l.event(api.TaskStarted, taskRunning, 0) // qemu waits for the agent
	}
	l.run.Start(fmt.Sprint(l.starts), int(l.starts), l.now)
	l.starts, l.running, l.run.Address, l.run.Passed, l.run.Ready = l.starts+1, true, "10.0.0.2", true, true
	l.step()
	if !vm {
		l.event(api.TaskStarted, taskRunning, 0)
	}
	if interrupted {
		l.event(api.TaskKilling, taskRunning, 0)
	}
	l.run.End(fmt.Sprintln(code), l.now)
	l.running, l.succeeded, l.run.Last().Interrupted = false, code == 0 && !interrupted, interrupted
	l.step()
	if !vm && l.IntN(3) > 0 { // the agent can miss the code
		l.run.Last().Code = &code
		l.step()
	}
	l.event(api.TaskTerminated, taskRunning, code)
}

func (l *life) live(pod *corev1.Pod) {
	l.step()
	l.event(api.TaskReceived, "pending", 0)
	for range 1 + l.IntN(6) {
		l.wait()
		code, batch := []int32{0, 1, 3}[l.IntN(3)], pod.Spec.RestartPolicy != corev1.RestartPolicyAlways
		interrupted := batch && l.driver != translate.DriverMock && l.IntN(5) == 0
		l.runOnce(code, interrupted)
		if interrupted || !translate.RestartsAfter(pod, &pod.Spec.Containers[0], false, code) {
			l.task.State = taskDead
			l.step()
			return
		}
		l.event(api.TaskRestarting, "pending", 0)
	}
}

// report writes the status, as the controller does, from what Nomad and the agent knew at two moments.
func (l *life) report(pod *corev1.Pod, nomad, agent int, impatient bool) {
	alloc := &api.Allocation{ID: "a", TaskStates: map[string]*api.TaskState{}}
	if nomad > 0 {
		alloc.TaskStates["c"] = &l.history[nomad].task
	}
	if l.history[nomad].task.State == taskDead {
		alloc.ClientStatus = api.AllocClientStatusComplete
	}
	in := Input{
		Pod: pod, Driver: l.driver, Allocs: map[string]*api.Allocation{"c": alloc}, Reported: true, Impatient: impatient,
	}
	if agent > 0 && l.driver != translate.DriverMock {
		in.Runs = map[string]agentapi.Run{agentapi.ContainerName("a", "c"): l.history[agent].run}
		if exit, known := Of(in)[0].LastExit(); known {
			in.Outputs = map[string]Output{"c": {Started: exit.Started}}
		}
	}
	view := Of(in)
	switch facts := view.Facts(); {
	case view[0].Interrupted:
		pod.Status = translate.FailedStatus(pod, alloc, "Interrupted", "", facts)
	case alloc.ClientTerminalStatus() && !view.Pending():
		pod.Status = translate.FinalStatus(pod, translate.Status(pod, alloc, facts), facts)
	default:
		pod.Status = translate.Status(pod, alloc, facts)
	}
}

// Nomad's events and the agent's reports arrive in any order, with gaps. Some are outdated, or lack the container.
func TestAnyOrderOfReports(t *testing.T) {
	for seed := range uint64(10_000) {
		l := &life{Rand: rand.New(rand.NewPCG(seed, 0)), now: time.Unix(1e9, 0)}
		l.driver = []string{translate.DriverDocker, translate.DriverQemu, translate.DriverMock}[l.IntN(3)]
		pod := &corev1.Pod{Spec: corev1.PodSpec{
			Containers:    []corev1.Container{{Name: "c"}},
			RestartPolicy: []corev1.RestartPolicy{"Always", "OnFailure", "Never"}[l.IntN(3)],
		}}
		l.live(pod)
		if problem := l.deliver(pod); problem != "" {
			t.Fatalf("seed %d, %s, %s: %s\n%s %v", seed, l.driver, pod.Spec.RestartPolicy, problem, pod.Status.Phase,
				pod.Status.ContainerStatuses)
		}
	}
}

// deliver reports a life, and returns the first property that does not hold.
func (l *life) deliver(pod *corev1.Pod) string {
	var seen [2]int // by Nomad and by the agent
	var latest int
	var count int32
	var gaveUp bool
	for last := len(l.history) - 1; seen != [2]int{last, last}; {
		source := &seen[l.IntN(2)]
		if *source = min(last, *source+1+l.IntN(8)); l.IntN(20) == 0 {
			*source = l.IntN(*source)
		}
		impatient := l.IntN(10) == 0
		latest, gaveUp = max(latest, *source), gaveUp || impatient
		l.report(pod, seen[0], seen[1], impatient)
		truth, got, phase := l.history[latest], pod.Status.ContainerStatuses[0], pod.Status.Phase
		switch {
		case (got.Ready || got.State.Running != nil) && truth.starts <= got.RestartCount:
			return "it runs before its start"
		case got.RestartCount > max(0, truth.starts-1) || got.RestartCount < count:
			return fmt.Sprintf("wrong restart count after %d, with %d starts", count, truth.starts)
		case phase == corev1.PodSucceeded && !truth.succeeded:
			return "an invented success"
		case phase == corev1.PodFailed && l.succeeded && !gaveUp:
			return "an invented failure"
		case phase == corev1.PodSucceeded || phase == corev1.PodFailed:
			return ""
		}
		count = got.RestartCount
	}
	if l.task.State == taskDead || count != l.starts-1 || pod.Status.ContainerStatuses[0].Ready != l.running {
		return "the status is wrong after all reports"
	}
	return ""
}
