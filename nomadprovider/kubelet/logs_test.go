package kubelet

import (
	"context"
	"errors"
	"io"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"testing/iotest"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/lognotice"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
)

// oneLog implements [Agents] with a single log, and records the last request.
type oneLog struct {
	Agents
	log     io.Reader
	err     error
	client  string
	request agentapi.LogRequest
}

func (l *oneLog) Log(_ context.Context, client string, r agentapi.LogRequest) (io.ReadCloser, error) {
	l.client, l.request = client, r
	return io.NopCloser(l.log), l.err
}

// The log comes from the agent on the pod's client, with the options of the request.
func TestDockerLog(t *testing.T) {
	p := &pods{pod: testPod(), alloc: "a1", client: "c1"}
	ended := corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{}}
	waits := corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}}
	runs := corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}
	l := &oneLog{}
	u := serve(t, p, func(o *Options) { o.Agents = l }) + "/containerLogs/default/p/web?"
	for _, r := range []struct {
		query    string
		state    corev1.ContainerState
		previous bool
		options  corev1.PodLogOptions
	}{
		{"", runs, false, corev1.PodLogOptions{}},
		{"tailLines=3&timestamps=true&follow=true", runs, false,
			corev1.PodLogOptions{TailLines: new(int64(3)), Timestamps: true, Follow: true}},
		{"limitBytes=9&stream=Stderr", ended, false, corev1.PodLogOptions{LimitBytes: new(int64(9)), Stream: new("Stderr")}},
		{"previous=true", runs, true, corev1.PodLogOptions{Previous: true}},
		// The latest run is the previous one.
		{"previous=true", waits, false, corev1.PodLogOptions{Previous: true}},
	} {
		p.state(r.state)
		p.pod.Status.ContainerStatuses[0].LastTerminationState = ended
		l.log = strings.NewReader("hello\n")
		if code, body := fetch(t, u+r.query); code != http.StatusOK || body != "hello\n" {
			t.Errorf("%s: %d %q", r.query, code, body)
		}
		want := agentapi.LogRequest{Name: "default_p_1/web", Previous: r.previous, Options: r.options}
		if l.client != "c1" || !reflect.DeepEqual(l.request, want) {
			t.Errorf("%s: client %s got request %+v", r.query, l.client, l.request)
		}
	}
	l.log = io.MultiReader(strings.NewReader("hel"), iotest.ErrReader(errors.New("cut")))
	if body, err := io.ReadAll(request(t, t.Context(), "good", u).Body); err == nil ||
		string(body) != "hel\n"+string(lognotice.Aborted)+"\n" {
		t.Errorf("%q looks complete (error: %v)", body, err)
	}
	l.log = strings.NewReader("")
	l.err = &agents.Error{Status: http.StatusServiceUnavailable, Message: "the agent is unreachable"}
	if code, body := fetch(t, u); code != http.StatusServiceUnavailable ||
		!strings.Contains(body, `container "web" in pod "p": the agent is unreachable`) {
		t.Errorf("%d %q", code, body)
	}
	p.alloc = ""
	p.state(corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ContainerID: "nomad://a1/web"}})
	if code, body := fetch(t, u); code != http.StatusBadRequest || !strings.Contains(body, "no connected") {
		t.Errorf("without an allocation: %d %q", code, body)
	}
}
