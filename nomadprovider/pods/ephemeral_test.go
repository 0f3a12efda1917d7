package pods

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	clienttesting "k8s.io/client-go/testing"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	debugUID = "6f1c7a52-3f0e-4f0b-9a51-0d2b1c3e4f51"
	debugJob = "k8sx-c1-" + debugUID + "-dbg"
)

// createWithEphemeral creates a pod with an ephemeral container that targets web.
func (r *fixture) createWithEphemeral(change func(*corev1.Pod, *corev1.EphemeralContainer)) *corev1.Pod {
	r.nomad.jobs[jobID] = true
	r.runs["dbg-a1"] = agentapi.Run{NextStart: agentapi.Start{Ready: true}}
	return r.pod(func(p *corev1.Pod) {
		p.UID, p.Status.PodIP = debugUID, "172.26.64.9"
		p.Spec.EphemeralContainers = make([]corev1.EphemeralContainer, 1)
		ec := &p.Spec.EphemeralContainers[0]
		ec.Name, ec.Image, ec.TargetContainerName = "dbg", "busybox:1.36", "web"
		if change != nil {
			change(p, ec)
		}
	})
}

// withEphemeral adds the job of the ephemeral container to an entry, with an allocation unless status is empty.
func withEphemeral(e allocs.Entry, status string, ts *api.TaskState) allocs.Entry {
	c := allocs.Entry{Job: allocs.Job{
		ID: debugJob, Name: "ns/p/dbg", Namespace: "default", CreateIndex: 30, ModifyIndex: 30,
	}}
	if status != "" {
		a := newAlloc("e1", status, tasks{"dbg": ts})
		a.JobID = debugJob
		c.Allocs = []*api.Allocation{a}
		c.Job.Stopped = status == "complete"
	}
	e.Ephemeral = map[string]allocs.Entry{"dbg": c}
	return e
}

// mustSyncAll syncs the ephemeral containers and the pod.
func (r *fixture) mustSyncAll(pod *corev1.Pod, e allocs.Entry) (*corev1.Pod, time.Duration) {
	r.t.Helper()
	p := r.newPass(r.read(pod), e, true)
	delay := sooner(r.must(r.debugger.syncEphemeral(ctx, p)), r.must(r.runner.sync(ctx, p)))
	return r.read(pod), delay
}

func webRunning() allocs.Entry { return entry("running", tasks{"web": running(0, epoch)}) }

func (r *fixture) ephemeralState(pod *corev1.Pod) corev1.ContainerState {
	return translate.EphemeralStatus(r.read(pod), "dbg").State
}

// wantNoWarning fails if there is a warning event.
func (r *fixture) wantNoWarning() {
	r.t.Helper()
	for {
		select {
		case got := <-r.events.Events:
			if strings.HasPrefix(got, "Warning") {
				r.t.Errorf("event %q", got)
			}
		default:
			return
		}
	}
}

func TestEphemeralWaitsForItsTarget(t *testing.T) {
	r := newFixture(t)
	pod := r.createWithEphemeral(nil)
	for _, e := range []allocs.Entry{
		{Job: podJob()},
		entry("pending", tasks{"web": {State: "pending"}}),
		entry("running", tasks{"web": crashed(1, 1, epoch, epoch)}),
	} {
		r.must(r.debugger.syncEphemeral(ctx, r.newPass(pod, e, true)))
		r.wantRequests()
	}
	r.mustSyncAll(pod, entry("running", tasks{"web": crashed(1, 1, epoch, epoch)}))
	if w := r.ephemeralState(pod).Waiting; w == nil || w.Reason != "ContainerCreating" ||
		!strings.Contains(w.Message, `"web"`) {
		t.Errorf("%+v", w)
	}
}

func TestEphemeralIsRegisteredOnce(t *testing.T) {
	r := newFixture(t)
	pod := r.createWithEphemeral(func(_ *corev1.Pod, ec *corev1.EphemeralContainer) {
		uid := &corev1.ObjectFieldSelector{FieldPath: "metadata.uid"}
		ec.Env = []corev1.EnvVar{{Name: "UID", ValueFrom: &corev1.EnvVarSource{FieldRef: uid}}}
	})
	r.must(r.debugger.syncEphemeral(ctx, r.newPass(pod, webRunning(), true)))
	r.wantRequests("GET job/"+jobID, "PUT jobs "+debugJob+" enforce=true@0")
	if got, _ := r.jobs.Get(debugUID); got.Ephemeral["dbg"].Job.ID != debugJob {
		t.Errorf("the job is not in the cache: %+v", got)
	}
	// A new process, before the event of the job.
	r.restart()
	r.must(r.debugger.syncEphemeral(ctx, r.newPass(pod, webRunning(), true)))
	r.wantRequests("GET job/"+jobID, "PUT jobs "+debugJob+" enforce=true@0")
	pod, _ = r.mustSyncAll(pod, withEphemeral(webRunning(), "", nil))
	if w := r.ephemeralState(pod).Waiting; w == nil || w.Reason != "ContainerCreating" {
		t.Errorf("%+v", w)
	}
	pod, _ = r.mustSyncAll(pod, withEphemeral(webRunning(), "running", running(0, epoch)))
	st := translate.EphemeralStatus(pod, "dbg")
	if st.State.Running == nil || st.ContainerID != "nomad://e1/dbg" || pod.Status.Phase != corev1.PodRunning {
		t.Errorf("%+v, phase %s", st, pod.Status.Phase)
	}
	r.nomad.take()
	// After its end, the container never runs again: not after a restart, and not without its job.
	pod, _ = r.mustSyncAll(pod, withEphemeral(webRunning(), "failed", ended(7, epoch, epoch)))
	if end := r.ephemeralState(pod).Terminated; end == nil || end.ExitCode != 7 {
		t.Errorf("%+v", end)
	}
	if pod.Status.Phase != corev1.PodRunning {
		t.Errorf("phase %s", pod.Status.Phase)
	}
	r.restart()
	r.cachePod(pod)
	r.must(r.debugger.syncEphemeral(ctx, r.newPass(pod, webRunning(), true)))
	for _, what := range r.nomad.take() {
		if strings.HasPrefix(what, "PUT jobs") {
			t.Errorf("the container runs again: %s", what)
		}
	}
}

// In the first layout, values of Secrets are in the Variable of the container's own job.
func TestEphemeralVariable(t *testing.T) {
	r, e := newFixture(t), webRunning()
	e.Job.Layout = translate.LayoutVersion
	env := []corev1.EnvVar{{Name: "X", ValueFrom: &corev1.EnvVarSource{SecretKeyRef: &corev1.SecretKeySelector{
		LocalObjectReference: corev1.LocalObjectReference{Name: "s"}, Key: "k"}}}}
	pod := r.createWithEphemeral(func(_ *corev1.Pod, ec *corev1.EphemeralContainer) { ec.Env = env })
	waitForSecret := func(exists bool) {
		t.Helper()
		r.waitUntil("the Secret is read", func() bool {
			ready := r.objects.Watch(r.deliverer.runCtx, pod)
			_, _, secrets := r.objects.Keys(debugUID)
			return ready && (secrets["s"] != nil) == exists
		})
	}
	waitForSecret(false)
	pod, _ = r.mustSyncAll(pod, e)
	if w := r.ephemeralState(pod).Waiting; w == nil || w.Reason != "CreateContainerConfigError" ||
		w.Message != `secret "s" not found` {
		t.Errorf("%+v", w)
	}
	r.wantEvent("Warning Failed Error: secret")
	r.must(r.debugger.syncEphemeral(ctx, r.newPass(pod, e, true)))
	r.wantNoWarning() // once
	r.wantRequests("GET job/"+jobID, "GET job/"+jobID)
	s := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "s", Namespace: "ns"},
		Data: map[string][]byte{"k": []byte("v")}}
	if _, err := r.kube.CoreV1().Secrets("ns").Create(ctx, s, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	waitForSecret(true)
	r.must(r.debugger.syncEphemeral(ctx, r.newPass(pod, e, true)))
	r.wantRequests("GET job/"+jobID, "PUT var/nomad/jobs/"+debugJob, "PUT jobs "+debugJob+" enforce=true@0")
}

func TestEphemeralThatCannotRun(t *testing.T) {
	register := "PUT jobs " + debugJob + " enforce=true@0"
	for name, c := range map[string]struct {
		change func(*corev1.Pod, *corev1.EphemeralContainer)
		status int
		body   string
		reason string // of the terminated state, empty for a temporary error
	}{
		"unsupported": {func(_ *corev1.Pod, ec *corev1.EphemeralContainer) {
			ec.SecurityContext = &corev1.SecurityContext{Privileged: new(true)}
		}, 0, "", pass.ReasonUnsupported},
		"rejected":  {nil, http.StatusInternalServerError, "1 error occurred: * no", "NomadRejectedJob"},
		"no leader": {nil, http.StatusInternalServerError, "No cluster leader", ""},
		"denied":    {nil, http.StatusForbidden, "Permission denied", ""},
	} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t)
			pod := r.createWithEphemeral(c.change)
			if c.status != 0 {
				r.nomad.answer("PUT jobs", c.status, c.body)
			}
			p := r.newPass(pod, webRunning(), true)
			_, err := r.debugger.syncEphemeral(ctx, p)
			if (err == nil) != (c.reason != "") {
				t.Errorf("%v", err)
			}
			r.must(r.runner.sync(ctx, p))
			pod = r.read(pod)
			if pod.Status.Phase != corev1.PodRunning {
				t.Errorf("phase %s", pod.Status.Phase)
			}
			end := r.ephemeralState(pod).Terminated
			if c.reason == "" {
				if end != nil {
					t.Errorf("%+v", end)
				}
				r.wantNoWarning()
				r.nomad.resetAnswers()
				r.nomad.take()
				r.must(r.debugger.syncEphemeral(ctx, r.newPass(pod, webRunning(), true)))
				r.wantRequests("GET job/"+jobID, register)
				return
			}
			if end == nil || end.Reason != c.reason || end.ExitCode != 128 {
				t.Errorf("%+v", end)
			}
			r.wantEvent("Warning " + c.reason)
			r.nomad.take()
			r.must(r.debugger.syncEphemeral(ctx, r.newPass(pod, webRunning(), true)))
			r.wantRequests()
			r.wantNoWarning()
		})
	}
}

// If the container could not be started, a new job replaces the old one.
func TestEphemeralIsTriedAgain(t *testing.T) {
	r := newFixture(t)
	pod := r.createWithEphemeral(nil)
	failed := unstarted(0, epoch)
	failed.State, failed.Failed = "dead", true
	pod, delay := r.mustSyncAll(pod, withEphemeral(webRunning(), "failed", failed))
	if w := r.ephemeralState(pod).Waiting; w == nil || w.Reason != "ErrImagePull" || delay != 10*time.Second {
		t.Errorf("%+v, requeue after %s", w, delay)
	}
	r.wantRequests("DELETE job/" + debugJob) // otherwise Nomad may run it again
	r.clock.Step(10 * time.Second)
	// The Variable of another container is kept.
	r.nomad.vars[translate.VariablePath(debugJob)] = nil
	r.nomad.vars[translate.VariablePath(debugJob+"-2")] = nil
	r.must(r.debugger.syncEphemeral(ctx, r.newPass(pod, withEphemeral(webRunning(), "failed", failed), true)))
	r.wantRequests("GET vars", "DELETE var/"+translate.VariablePath(debugJob), "DELETE job/"+debugJob+" purge")
}

func TestEphemeralWithoutAPlace(t *testing.T) {
	r := newFixture(t)
	pod := r.createWithEphemeral(nil)
	e := withEphemeral(webRunning(), "", nil)
	c := e.Ephemeral["dbg"]
	c.Unplaced = "1 clients without enough memory"
	e.Ephemeral["dbg"] = c
	pod, _ = r.mustSyncAll(pod, e)
	if w := r.ephemeralState(pod).Waiting; w == nil || !strings.Contains(w.Message, c.Unplaced) {
		t.Errorf("%+v", w)
	}
}

// If the job was purged while the container ran, the container's state is unknown. Nomad must first confirm that the
// job does not exist.
func TestEphemeralIsLost(t *testing.T) {
	r := newFixture(t)
	pod := r.createWithEphemeral(nil)
	pod, _ = r.mustSyncAll(pod, withEphemeral(webRunning(), "running", running(0, epoch)))
	r.nomad.jobs[debugJob] = true
	if _, err := r.debugger.syncEphemeral(ctx, r.newPass(pod, webRunning(), true)); err == nil {
		t.Error("reported as lost, although the job exists")
	}
	delete(r.nomad.jobs, debugJob)
	pod, _ = r.mustSyncAll(pod, webRunning())
	if end := r.ephemeralState(pod).Terminated; end == nil || end.Reason != "ContainerStatusUnknown" ||
		end.ExitCode != 137 {
		t.Errorf("%+v", end)
	}
}

// Nomad before 1.7.7 may run the job of an ended allocation again.
func TestJobOfAnEndedEphemeralIsStopped(t *testing.T) {
	r := newFixture(t)
	e := withEphemeral(webRunning(), "complete", ended(0, epoch, epoch))
	c := e.Ephemeral["dbg"]
	c.Job.Stopped = false
	e.Ephemeral["dbg"] = c
	r.mustSyncAll(r.createWithEphemeral(nil), e)
	r.wantRequests("DELETE job/" + debugJob)
}

func TestEphemeralEndsWithThePod(t *testing.T) {
	r := newFixture(t)
	pod := r.createWithEphemeral(func(p *corev1.Pod, _ *corev1.EphemeralContainer) {
		p.Spec.RestartPolicy = corev1.RestartPolicyNever
	})
	pod, _ = r.mustSyncAll(pod, withEphemeral(webRunning(), "running", running(0, epoch)))
	r.nomad.take()
	r.runs["web-a1"] = history(0)
	e := withEphemeral(entry("complete", tasks{"web": ended(0, epoch, epoch)}), "running", running(0, epoch))
	pod, _ = r.mustSyncAll(pod, e)
	r.wantRequests("DELETE job/" + debugJob)
	if pod.Status.Phase != corev1.PodRunning {
		t.Errorf("phase %s while the ephemeral container runs", pod.Status.Phase)
	}
	e = withEphemeral(entry("complete", tasks{"web": ended(0, epoch, epoch)}), "complete", ended(137, epoch, epoch))
	pod, _ = r.mustSyncAll(pod, e)
	if end := r.ephemeralState(pod).Terminated; pod.Status.Phase != corev1.PodSucceeded || end == nil ||
		end.ExitCode != 137 {
		t.Errorf("phase %s, %+v", pod.Status.Phase, end)
	}
	r.wantRequests()
}

// When a pod fails, its ephemeral containers are stopped, and their end is reported.
func TestEphemeralOfAFailedPod(t *testing.T) {
	r := newFixture(t)
	pod := r.createWithEphemeral(nil)
	pod, _ = r.mustSyncAll(pod, withEphemeral(webRunning(), "running", running(0, epoch)))
	if err := r.status.Fail(ctx, r.unregistered(pod), pass.Because(pass.ReasonReplaced, "x")); err != nil {
		t.Fatal(err)
	}
	pod = r.read(pod)
	r.nomad.take()
	r.must(r.debugger.syncEphemeral(ctx, r.newPass(pod, withEphemeral(webRunning(), "running", running(0, epoch)), true)))
	r.wantRequests("DELETE job/" + debugJob)
	r.must(r.debugger.syncEphemeral(ctx, r.newPass(pod, withEphemeral(webRunning(), "complete", ended(143, epoch, epoch)), true)))
	if end := r.ephemeralState(pod).Terminated; end == nil || end.ExitCode != 143 {
		t.Errorf("%+v", end)
	}
}

func TestDeleteOfADebuggedPod(t *testing.T) {
	r := newFixture(t)
	pod := r.createWithEphemeral(func(p *corev1.Pod, _ *corev1.EphemeralContainer) { deleting(5)(p) })
	e := withEphemeral(webRunning(), "running", running(0, epoch))
	step := func(e allocs.Entry) time.Duration {
		delay := r.must(r.debugger.syncEphemeral(ctx, r.newPass(r.read(pod), e, true)))
		return sooner(delay, r.must(r.ender.terminate(ctx, r.newPass(r.read(pod), e, true))))
	}
	if left := step(e); left != 5*time.Second+agentOvertime {
		t.Errorf("requeue after %s", left)
	}
	r.wantRequests("DELETE job/" + debugJob)
	r.wantAgentCalls("stop a1 by 5s")
	c := e.Ephemeral["dbg"]
	c.Job.Stopped, e.Job.Stopped = true, true
	e.Ephemeral["dbg"] = c
	e.Allocs = []*api.Allocation{newAlloc("a1", "complete", tasks{"web": ended(143, epoch, epoch)})}
	r.clock.Step(6 * time.Second)
	step(e)
	r.wantRequests("PUT client/allocation/e1/signal dbg SIGKILL")
	for _, a := range r.kube.Actions() {
		if a.GetVerb() == "delete" {
			t.Error("the pod was removed while a container runs")
		}
	}
	c.Allocs = []*api.Allocation{newAlloc("e1", "complete", tasks{"dbg": ended(137, epoch, epoch)})}
	e.Ephemeral["dbg"] = c
	step(e)
	if !slices.ContainsFunc(r.kube.Actions(), func(a clienttesting.Action) bool { return a.GetVerb() == "delete" }) {
		t.Error("the pod was not removed")
	}
}

func TestReapOfADebuggedPod(t *testing.T) {
	r := newFixture(t)
	pod := r.createWithEphemeral(nil)
	r.podDeleted(pod)
	if err := r.pods.informers[0].GetIndexer().Delete(pod); err != nil {
		t.Fatal(err)
	}
	own := translate.JobID("c1", debugUID)
	e := withEphemeral(webRunning(), "running", running(0, epoch))
	e.Job.ID = own
	r.must(r.cleanUp(ctx, debugUID, e, true))
	r.wantRequests("DELETE job/"+own, "DELETE job/"+debugJob)
	e = withEphemeral(entry("complete", tasks{"web": ended(0, epoch, epoch)}), "complete", ended(0, epoch, epoch))
	e.Job.ID, e.Job.Stopped = own, true
	// A Variable is deleted even if its job was never registered.
	left := translate.VariablePath(translate.EphemeralJobID("c1", debugUID, "other"))
	r.nomad.vars[left], r.nomad.vars[translate.VariablePath(debugJob)] = nil, nil
	r.must(r.cleanUp(ctx, debugUID, e, true))
	r.wantRequests("GET vars", "DELETE var/"+translate.VariablePath(debugJob), "DELETE job/"+debugJob+" purge",
		"GET vars", "DELETE var/"+left, "GET vars", "DELETE job/"+own+" purge")
}

// The pod of an ephemeral container was deleted while no process was running.
func TestOrphanedEphemeralJob(t *testing.T) {
	r := newFixture(t)
	e := withEphemeral(allocs.Entry{}, "running", running(0, epoch))
	r.must(r.cleanUp(ctx, debugUID, e, false))
	r.wantRequests("DELETE job/" + debugJob)
	e = withEphemeral(allocs.Entry{}, "complete", ended(0, epoch, epoch))
	r.must(r.cleanUp(ctx, debugUID, e, false))
	r.wantRequests("GET vars", "DELETE job/"+debugJob+" purge")
	// The pod exists on another node.
	pod := r.createWithEphemeral(nil)
	if err := r.pods.informers[0].GetIndexer().Delete(pod); err != nil {
		t.Fatal(err)
	}
	e = withEphemeral(allocs.Entry{}, "running", running(0, epoch))
	if wait := r.must(r.cleanUp(ctx, debugUID, e, false)); wait == 0 {
		t.Error("the job is deleted")
	}
	r.wantRequests()
}

func TestSweepFindsVariablesOfEphemeralJobs(t *testing.T) {
	r := newFixture(t)
	r.nomad.vars[translate.VariablePath(debugJob)] = nil
	if err := r.cleaner.FindLeftoverVariables(ctx); err != nil {
		t.Fatal(err)
	}
	r.nomad.take()
	r.must(r.reconcile(ctx, debugUID))
	if len(r.nomad.vars) > 0 {
		t.Errorf("%v are left", r.nomad.vars)
	}
}

// An error of an ephemeral container does not prevent an update of the pod's status.
func TestTroubleOfEphemeralIsNotThePods(t *testing.T) {
	r := newFixture(t)
	pod := r.createWithEphemeral(nil)
	own := translate.JobID("c1", debugUID)
	r.jobs.Registered(debugUID, allocs.Job{
		ID: own, Name: "ns/p", Namespace: "default", CreateIndex: 20, ModifyIndex: 20, Admission: dockerRecord,
	})
	r.jobs.Registered(debugUID, allocs.Job{
		ID: debugJob, Name: "ns/p/dbg", Namespace: "default", CreateIndex: 20, ModifyIndex: 20,
	})
	r.clock.Step(time.Minute)
	r.must(r.reconcile(ctx, debugUID))
	if st := r.read(pod).Status; st.StartTime == nil || len(st.EphemeralContainerStatuses) != 1 {
		t.Errorf("%+v", st)
	}
	// The pod's job was stopped, so the container's job must be stopped, too. Nomad returns an error.
	r.jobs.Registered(debugUID, allocs.Job{
		ID: own, Name: "ns/p", Namespace: "default", CreateIndex: 20, ModifyIndex: 21, Stopped: true,
	})
	r.nomad.answer("DELETE job/"+debugJob, http.StatusInternalServerError, "No cluster leader")
	if _, err := r.reconcile(ctx, debugUID); err == nil || !strings.Contains(err.Error(), debugJob) {
		t.Errorf("%v", err)
	}
	if st := r.read(pod).Status; st.Phase != corev1.PodFailed || st.Reason != pass.ReasonLost {
		t.Errorf("%+v", st)
	}
}
