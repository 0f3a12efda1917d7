package pods

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// The message contains the back-off, as the kubelet's does.
func TestCrashLoopBackOff(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(nil)
	run := agentapi.Run{}
	run.Start("1", 2, epoch)
	run.Crashes = 2
	run.End("", epoch.Add(second))
	run.Sleeper = "s"
	r.runs["web-a1"] = run
	r.mustSync(pod, entry("running", tasks{"web": crashed(1, 7, epoch, epoch.Add(second))}))
	got := r.read(pod).Status.ContainerStatuses[0]
	if w := got.State.Waiting; w == nil || w.Reason != "CrashLoopBackOff" ||
		!strings.Contains(w.Message, "back-off 20s") || got.RestartCount != 2 {
		t.Errorf("%+v", got)
	}
}

// The status is not updated until the agent has reported whether the containers run or wait.
func TestRunsUnreported(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(nil)
	r.addJob(pod.UID, "ns/p")
	r.unreported = true
	r.must(r.reconcile(t.Context(), pod.UID))
	r.wantRequests()
	if got := r.read(pod).Status.Phase; got != corev1.PodPending {
		t.Errorf("phase %s", got)
	}
}

// If the agent has missed the end of an init container, it gets a report. Otherwise it would not start the next one.
func TestDoneIsReported(t *testing.T) {
	r := newFixture(t)
	r.behind = true
	pod := r.pod(func(p *corev1.Pod) {
		p.Spec.InitContainers = []corev1.Container{{Name: "i1", Image: "img"}, {Name: "i2", Image: "img"}}
	})
	all := tasks{"i1": running(0, epoch), "i2": {State: "pending"}, "web": {State: "pending"}}
	r.mustSync(pod, entry("pending", all))
	r.wantAgentCalls()
	all["i1"] = ended(0, epoch, epoch)
	for range 2 {
		r.mustSync(pod, entry("pending", all))
	}
	r.wantAgentCalls("done i1-a1")
}

// Nomad counts failed pulls of the alias as restarts, and takes the sleeper for the container.
func TestLateRecord(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(nil)
	r.behind = true
	for _, want := range []string{"Pending,  #0: ContainerCreating; -", "Running, web #0: ready true; -"} {
		r.mustSync(pod, entry("running", tasks{"web": running(3, epoch)}))
		if got := summary(r.read(pod)); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
		r.runs["web-a1"] = history(stillRuns)
	}
}

func TestOnlyPodviewReadsTaskStates(t *testing.T) {
	files, err := filepath.Glob("*.go")
	below, _ := filepath.Glob("internal/*/*.go")
	if len(files) == 0 || len(below) == 0 {
		t.Fatal("no files: ", err)
	}
	for _, file := range append(files, below...) {
		text, err := os.ReadFile(file)
		if err != nil || !strings.HasSuffix(file, "_test.go") && regexp.MustCompile("Task(State|Event)").Match(text) {
			t.Errorf("%s reads Nomad's task states (error: %v)", file, err)
		}
	}
}
