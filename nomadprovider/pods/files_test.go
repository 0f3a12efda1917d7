package pods

import (
	"bufio"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/projection"
)

// newFilesFixture has a ConfigMap of one key, and a pod that mounts it.
func newFilesFixture(t *testing.T) (r *fixture, pod *corev1.Pod) {
	r = newFixture(t)
	r.configMap("1")
	pod = r.pod(func(p *corev1.Pod) {
		source := &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: "cm"}}
		p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{ConfigMap: source}}}
		p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/v"}}
	})
	return r, pod
}

func (r *fixture) configMap(value string) {
	r.t.Helper()
	cm := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "cm", Namespace: "ns"},
		Data: map[string]string{"key": value}}
	_, err := r.kube.CoreV1().ConfigMaps("ns").Create(r.t.Context(), cm, metav1.CreateOptions{})
	if err != nil {
		_, err = r.kube.CoreV1().ConfigMaps("ns").Update(r.t.Context(), cm, metav1.UpdateOptions{})
	}
	if err != nil {
		r.t.Fatal(err)
	}
}

// sentFiles returns what was sent to agents since the last call: the allocation, and each file as name=content.
func (r *fixture) sentFiles() string {
	r.t.Helper()
	var out []string
	for _, sent := range r.sent {
		allocation, list, _ := strings.Cut(sent, " ")
		out = append(out, allocation)
		for s := bufio.NewScanner(strings.NewReader(list)); s.Scan(); {
			var e agentapi.Entry
			if err := json.Unmarshal(s.Bytes(), &e); err != nil {
				r.t.Fatal(err)
			}
			if e.File != "" {
				out = append(out, e.File+"="+string(e.Data))
			}
		}
	}
	r.sent = nil
	return strings.Join(out, " ")
}

// The files are sent before the first container starts. They are sent again after a change of an object, after a
// restart of this process, and for a new allocation.
func TestFilesFollowTheirObjects(t *testing.T) {
	r, pod := newFilesFixture(t)
	r.waitForObjects(pod)
	e := entry("pending", tasks{"web": {State: "pending"}})
	e.Allocs[0].NodeID = "c1"
	step := func(what, want string) {
		t.Helper()
		for range 2 {
			r.mustSync(pod, e)
		}
		if got := r.sentFiles(); got != want {
			t.Errorf("%s: %q, want %q", what, got, want)
		}
	}
	step("first", "a1 key=1")
	r.configMap("2")
	r.nextQueued("the change of the object")
	step("changed object", "a1 key=2")
	r.addJob("u", "ns/p")
	r.restart()
	r.waitForObjects(pod)
	step("restarted process", "a1 key=2")
	e.Allocs[0] = newAlloc("a2", "pending", tasks{"web": {State: "pending"}})
	step("new allocation", "a2 key=2")
	r.wantRequests()
}

func TestFilesThatCannotBeWritten(t *testing.T) {
	r, pod := newFilesFixture(t)
	r.waitForObjects(pod)
	r.agentError = errors.New("no space left")
	for range 2 {
		if delay := r.mustSync(pod, entry("pending", tasks{"web": {State: "pending"}})); delay != filesRetry {
			t.Errorf("requeue after %s", delay)
		}
	}
	if got := <-r.events.Events; !strings.Contains(got, "no space left") || !strings.Contains(got, "FailedMount") {
		t.Errorf("event %q", got)
	}
	r.wantNoEvent()
}

// A new leader sends no files that the agent has, until their tokens are due or the agent has lost them.
func TestNewLeaderAdoptsFiles(t *testing.T) {
	r, pod := newFilesFixture(t)
	r.waitForObjects(pod)
	e := entry("running", tasks{"web": running(0, epoch)})
	r.mustSync(pod, e)
	stamp, err := projection.StampOf([]byte(r.sent[0]))
	if err != nil {
		t.Fatal(err)
	}
	r.sentFiles()
	for _, c := range []struct {
		name  string
		stamp agentapi.Stamp
		want  string
		again time.Duration
	}{
		{"same files", stamp, "", 0},
		{"valid token", agentapi.Stamp{Sum: stamp.Sum, Refresh: r.Clock.Now().Add(time.Hour)}, "", time.Hour},
		{"due token", agentapi.Stamp{Sum: stamp.Sum, Refresh: r.Clock.Now()}, "a1 key=1", 0},
		{"other files", agentapi.Stamp{Sum: "other"}, "a1 key=1", 0},
		{"new agent", agentapi.Stamp{}, "a1 key=1", 0},
	} {
		r.restart()
		r.waitForObjects(pod)
		run := history(stillRuns)
		run.Files = c.stamp
		r.runs = map[string]agentapi.Run{agentapi.ContainerName("a1", "web"): run}
		if again, got := r.mustSync(pod, e), r.sentFiles(); got != c.want || again != c.again {
			t.Errorf("%s: sent %q, and again after %s; want %q and %s", c.name, got, again, c.want, c.again)
		}
	}
}
