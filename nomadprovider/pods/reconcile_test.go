package pods

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	clienttesting "k8s.io/client-go/testing"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/projection"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const register = "PUT jobs " + jobID + " enforce=true@0"

func (r *fixture) mustReconcile(pod *corev1.Pod) time.Duration {
	r.t.Helper()
	r.read(pod)
	return r.must(r.reconcile(r.t.Context(), pod.UID))
}

func TestRegistersOnce(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(nil)
	r.mustReconcile(pod)
	r.wantRequests(register)
	if e, ok := r.jobs.Get("u"); !ok || e.Job.ID != jobID || e.Job.Namespace != "default" {
		t.Errorf("%+v %v", e, ok)
	}
	r.mustReconcile(pod)
	r.wantRequests()
	// After a restart, before the event of the job.
	r.restart()
	r.mustReconcile(pod)
	r.wantRequests(register)
	if got := r.read(pod).Status.Phase; got != corev1.PodPending {
		t.Errorf("phase %s", got)
	}
}

func TestRegisterTrouble(t *testing.T) {
	for _, a := range []answer{
		{http.StatusInternalServerError, "No cluster leader"}, {http.StatusForbidden, "Permission denied"},
		{http.StatusTooManyRequests, "slow down"}, {http.StatusInternalServerError, "nonexistent namespace"},
	} {
		r := newFixture(t)
		pod := r.pod(nil)
		r.nomad.answer("PUT jobs", a.status, a.body)
		if _, err := r.reconcile(ctx, pod.UID); err == nil || !strings.Contains(err.Error(), "register job "+jobID) ||
			!strings.Contains(err.Error(), a.body) {
			t.Errorf("%v: %v", a, err)
		}
		if got := r.read(pod).Status.Phase; got != corev1.PodPending {
			t.Errorf("%v: phase %s", a, got)
		}
		r.nomad.resetAnswers()
		r.nomad.take()
		r.mustReconcile(pod)
		r.wantRequests(register)
	}
	for _, a := range []answer{
		{http.StatusBadRequest, "bad job"},
		{http.StatusInternalServerError, "1 error occurred:\n* Task web validation failed"},
	} {
		r := newFixture(t)
		pod := r.pod(nil)
		r.nomad.answer("PUT jobs", a.status, a.body)
		r.mustReconcile(pod)
		s := r.read(pod).Status
		if s.Phase != corev1.PodFailed || s.Reason != pass.ReasonJobRejected || !strings.Contains(s.Message, a.body) {
			t.Errorf("%v: %s %s %q", a, s.Phase, s.Reason, s.Message)
		}
		r.wantEvent("Warning " + pass.ReasonJobRejected)
		if r.memories()["status.starting"].Len() != 0 {
			t.Errorf("%v: the rejected pod counts as starting", a)
		}
	}
}

func TestNomadDoesNotAnswer(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(nil)
	r.nomad.answer("PUT jobs", 0, "")
	short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
	defer cancel()
	if _, err := r.reconcile(short, pod.UID); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("%v", err)
	}
}

func TestRefuseOrWait(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(nil)
	if err := r.starter.handleStartError(ctx, r.unregistered(pod), errors.New("unreachable")); err == nil || len(r.patches()) > 0 {
		t.Errorf("temporary error: %v %v", err, r.patches())
	}
	missing := &translate.MissingError{Messages: []string{`configmap "c" not found`}}
	for range 3 {
		if err := r.starter.handleStartError(ctx, r.unregistered(r.read(pod)), missing); err != nil {
			t.Fatal(err)
		}
	}
	s := r.read(pod).Status
	if w := s.ContainerStatuses[0].State.Waiting; s.Phase != corev1.PodPending || w.Reason != pass.ReasonConfigError ||
		w.Message != `configmap "c" not found` {
		t.Errorf("%+v", s)
	}
	r.wantEvent("Warning Failed Error: configmap")
	r.wantNoEvent()
	if n := len(r.patches()); n != 1 {
		t.Errorf("%d patches", n)
	}
	for _, f := range []struct {
		err    error
		reason string
	}{
		{&translate.RejectedError{Rejections: []translate.Rejection{{Field: "spec.x", Reason: "not allowed"}}},
			pass.ReasonUnsupported},
		{&projection.TooLargeError{Bytes: 70000}, pass.ReasonTooLarge},
	} {
		r := newFixture(t)
		pod := r.pod(nil)
		if err := r.starter.handleStartError(ctx, r.unregistered(pod), f.err); err != nil {
			t.Fatal(err)
		}
		s := r.read(pod).Status
		if s.Phase != corev1.PodFailed || s.Reason != f.reason || s.Message != f.err.Error() {
			t.Errorf("%+v", s)
		}
		r.wantEvent("Warning " + f.reason)
		if wait := r.mustReconcile(pod); wait != 0 {
			t.Errorf("requeue after %s", wait)
		}
		r.wantRequests()
	}
}

// withStatus gives the pod the status of a running one.
func withStatus(p *corev1.Pod) {
	p.Status.Phase = corev1.PodRunning
	p.Status.ContainerStatuses = []corev1.ContainerStatus{{
		Name: "web", ContainerID: "nomad://a1/web", Started: new(true), Ready: true,
		State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.NewTime(epoch)}},
	}}
}

func TestLost(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(withStatus)
	r.nomad.jobs[jobID] = true
	if _, err := r.reconcile(ctx, pod.UID); err == nil || !strings.Contains(err.Error(), "has not arrived") {
		t.Errorf("the job exists: %v", err)
	}
	r.nomad.answer("GET job/"+jobID, http.StatusForbidden, "no")
	if _, err := r.reconcile(ctx, pod.UID); err == nil {
		t.Error("no error, although Nomad denies the request")
	}
	if got := r.read(pod).Status.Phase; got != corev1.PodRunning {
		t.Fatalf("phase %s", got)
	}
	r.nomad.resetAnswers()
	delete(r.nomad.jobs, jobID)
	r.nomad.take()
	r.mustReconcile(pod)
	s := r.read(pod).Status
	if s.Phase != corev1.PodFailed || s.Reason != pass.ReasonLost || s.ContainerStatuses[0].State.Terminated.ExitCode != 137 {
		t.Errorf("%+v", s)
	}
	r.wantEvent("Warning " + pass.ReasonLost)
	r.wantRequests("GET job/" + jobID) // and no new job
	r.mustReconcile(pod)
	r.wantRequests()
}

func TestReplaced(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(withStatus)
	e := entry("complete", tasks{"web": ended(143, epoch, epoch)})
	e.Allocs[0].DesiredStatus = "stop"
	e.Allocs = append(e.Allocs, newAlloc("a2", "running", nil))
	step := func() {
		p := r.newPass(r.read(pod), e, true)
		r.must(r.ender.disrupt(ctx, p, p.Disruption()))
	}
	step()
	r.wantRequests("DELETE job/" + jobID)
	if r.read(pod).Status.Phase == corev1.PodFailed {
		t.Error("the pod has failed while a copy still runs")
	}
	e.Job.Stopped, e.Allocs[1] = true, newAlloc("a2", "complete", nil)
	step()
	s := r.read(pod).Status
	if s.Phase != corev1.PodFailed || s.Reason != pass.ReasonReplaced || !strings.Contains(s.Message, "a2") {
		t.Errorf("%+v", s)
	}
	r.wantEvent("Warning " + pass.ReasonReplaced)
}

func TestStoppedBeforeItRan(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(nil)
	j := podJob()
	j.Stopped, j.Admission = true, dockerRecord
	r.jobs.Registered("u", j)
	r.mustReconcile(pod)
	if s := r.read(pod).Status; s.Phase != corev1.PodFailed || s.Reason != pass.ReasonLost {
		t.Errorf("%+v", s)
	}
}

func TestPlacementIsTold(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(nil)
	e := entry("", nil)
	e.Allocs, e.Unplaced = nil, "1 clients without enough memory"
	for range 3 {
		r.mustSync(pod, e)
	}
	r.wantEvent("Warning FailedPlacement")
	r.wantNoEvent()
	r.mustSync(pod, entry("pending", tasks{"web": {State: "pending"}}))
	r.wantEvent("Normal Placed")
	r.mustSync(pod, entry("running", tasks{"web": running(0, epoch)}))
	r.wantEvent("Normal Started")
	r.wantNoEvent()
}

func TestDeadline(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(func(p *corev1.Pod) { p.Spec.ActiveDeadlineSeconds = new(int64(60)) })
	e := entry("running", tasks{"web": running(0, epoch)})
	if delay := r.mustSync(pod, e); delay != time.Minute {
		t.Errorf("requeue after %s", delay)
	}
	r.clock.Step(time.Minute)
	r.mustSync(pod, e)
	r.wantAgentCalls("deadline 1m0s", "stop a1 by 1m30s")
	if s := r.read(pod).Status; s.Phase != corev1.PodRunning {
		t.Errorf("phase %s while the container runs", s.Phase)
	}
	e = entry("complete", tasks{"web": ended(143, epoch, epoch.Add(time.Minute))})
	e.Job.Stopped = true
	r.mustSync(pod, e)
	r.wantRequests()
	s := r.read(pod).Status
	if s.Phase != corev1.PodFailed || s.Reason != "DeadlineExceeded" ||
		s.ContainerStatuses[0].State.Terminated.ExitCode != 143 {
		t.Errorf("%+v", s)
	}
	// The deadline has no effect on a pod that ended before it.
	r = newFixture(t)
	pod = r.pod(func(p *corev1.Pod) {
		p.Spec.ActiveDeadlineSeconds, p.Spec.RestartPolicy = new(int64(60)), corev1.RestartPolicyNever
	})
	r.mustSync(pod, entry("running", tasks{"web": running(0, epoch)}))
	r.clock.Step(time.Hour)
	r.mustSync(pod, entry("complete", tasks{"web": ended(0, epoch, epoch)}))
	if s := r.read(pod).Status; s.Reason != "" {
		t.Errorf("%s %s", s.Phase, s.Reason)
	}
}

// Only the timer ends a pod that waits for its ConfigMap.
func TestDeadlineWhileWaiting(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(func(p *corev1.Pod) {
		source := &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: "missing"}}
		p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{ConfigMap: source}}}
		p.Spec.ActiveDeadlineSeconds = new(int64(2))
	})
	r.waitForObjects(pod)
	r.mustReconcile(pod) // its status brings the next pass
	r.clock.Step(r.mustReconcile(pod))
	r.mustReconcile(pod)
	if s := r.read(pod).Status; s.Phase != corev1.PodFailed || s.Reason != "DeadlineExceeded" {
		t.Errorf("after %s: got %s %s", r.clock.Since(epoch), s.Phase, s.Reason)
	}
	r.wantRequests()
}

func TestSidecarsEndBeforeThePod(t *testing.T) {
	r := newFixture(t)
	always := corev1.ContainerRestartPolicyAlways
	pod := r.pod(func(p *corev1.Pod) {
		p.Spec.RestartPolicy = corev1.RestartPolicyNever
		p.Spec.InitContainers = []corev1.Container{{Name: "side", Image: "img", RestartPolicy: &always}}
	})
	r.mustSync(pod, entry("running", tasks{"side": running(0, epoch), "web": running(0, epoch)}))
	r.runs["web-a1"] = history(0)
	e := entry("running", tasks{"side": running(0, epoch), "web": ended(0, epoch, epoch)})
	r.mustSync(pod, e)
	r.wantAgentCalls("stop a1 by 30s")
	if got := r.read(pod).Status.Phase; got != corev1.PodRunning {
		t.Errorf("phase %s while the sidecar runs", got)
	}
	e.Job.Stopped = true
	r.mustSync(pod, e)
	r.wantRequests()
	e = entry("complete", tasks{"side": ended(143, epoch, epoch), "web": ended(0, epoch, epoch)})
	e.Job.Stopped = true
	r.mustSync(pod, e)
	if got := r.read(pod).Status.Phase; got != corev1.PodSucceeded {
		t.Errorf("phase %s", got)
	}
}

func TestFinishedPodsJobIsStoppedOnce(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(func(p *corev1.Pod) { p.Status.Phase = corev1.PodSucceeded })
	r.mustReconcile(pod)
	r.wantRequests()
	e := r.addJob("u", "ns/p")
	e.Allocs = []*api.Allocation{newAlloc("a1", "running", nil)}
	r.must(0, r.ender.stopFinished(ctx, r.newPass(pod, e, true)))
	r.wantRequests("DELETE job/" + jobID)
	e.Job.Stopped = true
	r.must(0, r.ender.stopFinished(ctx, r.newPass(pod, e, true)))
	r.wantRequests()
	// Nomad before 1.7.7 runs the job of an allocation that has ended again.
	e.Job.Stopped, e.Allocs[0].ClientStatus = false, "complete"
	r.must(0, r.ender.stopFinished(ctx, r.newPass(pod, e, true)))
	r.wantRequests("DELETE job/" + jobID)
}

// TestTokensAreRefreshed checks that a token is replaced in time, even if nothing else changes and if there are other
// passes before.
func TestTokensAreRefreshed(t *testing.T) {
	r := newFixture(t)
	minted := 0
	r.kube.PrependReactor("create", "serviceaccounts", func(a clienttesting.Action) (bool, runtime.Object, error) {
		req := a.(clienttesting.CreateActionImpl).GetObject().(*authenticationv1.TokenRequest).DeepCopy()
		minted++
		req.Status.Token = fmt.Sprint("opaque", minted) // without an expiry that can be read, so checked again after 10 s
		return true, req, nil
	})
	pod := r.pod(func(p *corev1.Pod) {
		token := &corev1.ServiceAccountTokenProjection{Path: "token", ExpirationSeconds: new(int64(600))}
		source := &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{{ServiceAccountToken: token}}}
		p.Spec.Volumes = []corev1.Volume{{Name: "t", VolumeSource: corev1.VolumeSource{Projected: source}}}
		p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "t", MountPath: "/t"}}
	})
	r.mustReconcile(pod)
	e := entry("running", tasks{"web": running(0, epoch)})
	if delay := r.mustSync(pod, e); delay != 10*time.Second || minted != 1 {
		t.Fatalf("requeue after %s, %d tokens", delay, minted)
	}
	r.clock.Step(4 * time.Second)
	if delay := r.mustSync(pod, e); delay != 6*time.Second || minted != 1 {
		t.Errorf("requeue after %s, %d tokens", delay, minted)
	}
	r.clock.Step(6 * time.Second)
	if delay := r.mustSync(pod, e); delay != 10*time.Second || minted != 2 {
		t.Errorf("requeue after %s, %d tokens", delay, minted)
	}
	// A failure is retried.
	r.clock.Step(10 * time.Second)
	r.agentError = errors.New("no")
	if delay := r.mustSync(pod, e); delay != filesRetry {
		t.Errorf("after a failure: requeue after %s", delay)
	}
	r.agentError = nil
	if delay := r.mustSync(pod, e); delay != 10*time.Second {
		t.Errorf("requeue after %s", delay)
	}
}

// While a client has an old agent, values go into a Variable. If an object is deleted, a running pod keeps the last
// ones.
func TestRunningPodOutlivesItsConfigMap(t *testing.T) {
	r := newFixture(t)
	node := r.pods.nodes["n"].(testNode)
	node.profile.Agent = agentapi.Protocol
	r.pods.nodes["n"] = node
	cm := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "c"}, Data: map[string]string{"k": "v"}}
	if _, err := r.kube.CoreV1().ConfigMaps("ns").Create(ctx, cm, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	pod := r.pod(func(p *corev1.Pod) {
		source := &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "c"}}
		p.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{ConfigMapRef: source}}
	})
	r.waitUntil("the ConfigMap is read", func() bool {
		r.mustReconcile(pod)
		_, ok := r.jobs.Get("u")
		return ok
	})
	r.wantRequests("PUT var/"+translate.VariablePath(jobID), register)
	e := entry("running", tasks{"web": running(0, epoch)})
	e.Job.Layout = translate.LayoutVersion
	r.mustSync(pod, e)
	if err := r.kube.CoreV1().ConfigMaps("ns").Delete(ctx, "c", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	r.waitUntil("the deletion is seen", func() bool {
		keys, _, _ := r.objects.Keys("u")
		return keys["c"] == nil
	})
	r.nomad.take()
	r.objectsChanged("u")
	r.mustSync(pod, e)
	r.wantRequests("GET var/" + translate.VariablePath(jobID))
	if s := r.read(pod).Status; s.Phase != corev1.PodRunning {
		t.Errorf("phase %s", s.Phase)
	}
}

// If two pods have the same host port, the later one is rejected. The port is free when the first pod has finished.
func TestHostPortIsTaken(t *testing.T) {
	r := newFixture(t)
	create := func(name string, port int32, after time.Duration) *corev1.Pod {
		return r.pod(func(p *corev1.Pod) {
			p.Name, p.UID, p.CreationTimestamp = name, types.UID(name), metav1.NewTime(epoch.Add(after))
			p.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 80, HostPort: port}}
		})
	}
	first, later, other := create("first", 8080, 0), create("later", 8080, second), create("other", 8081, second)
	for _, p := range []*corev1.Pod{first, later, other} {
		if _, err := r.starter.start(ctx, r.unregistered(p)); err != nil {
			t.Fatal(err)
		}
	}
	if got := r.read(later).Status; got.Phase != corev1.PodFailed || got.Reason != "NodePorts" ||
		!strings.HasPrefix(got.Message, "Pod was rejected: Predicate NodePorts failed") {
		t.Errorf("%s %s %s", got.Phase, got.Reason, got.Message)
	}
	for _, p := range []*corev1.Pod{first, other} {
		if got := r.read(p).Status; got.Reason == "NodePorts" {
			t.Errorf("%s: %s %s", p.Name, got.Reason, got.Message)
		}
	}
	done := r.read(first)
	done.Status.Phase = corev1.PodSucceeded
	r.cachePod(done)
	if r.starter.portsTaken(create("next", 8080, 2*second)) {
		t.Error("the port of a pod that has finished is still taken")
	}
}

// The time until activeDeadlineSeconds counts from the end of a slow pass.
func TestDeadlineAfterSlowPass(t *testing.T) {
	r := newClaimFixture(t)
	pod := r.pod(func(p *corev1.Pod) {
		p.Spec.ActiveDeadlineSeconds, p.Status.StartTime = new(int64(60)), &metav1.Time{Time: epoch}
	})
	r.addJob(pod.UID, "ns/p")
	r.placeTask(pod.UID, "x", "pending", "run", &api.TaskState{State: "pending"})
	r.waitForObjects(pod)
	r.filesTake = 50 * second
	if got := r.must(r.reconcile(ctx, pod.UID)); got != 10*second {
		t.Errorf("the next pass is in %s, and the deadline in %s", got, time.Minute-r.clock.Since(epoch))
	}
}
