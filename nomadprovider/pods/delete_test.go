package pods

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/cache"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// deleting marks the pod as being deleted, with a grace period in seconds.
func deleting(grace int64) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		at := metav1.NewTime(epoch.Add(time.Duration(grace) * time.Second))
		p.DeletionTimestamp, p.DeletionGracePeriodSeconds, p.Finalizers = &at, &grace, []string{"x/y"}
	}
}

// removed reports whether the pod was removed from the API server. It checks the options of the request.
func (r *fixture) removed() bool {
	for _, a := range r.kube.Actions() {
		if d, ok := a.(clienttesting.DeleteActionImpl); ok {
			o := d.GetDeleteOptions()
			if o.GracePeriodSeconds == nil || *o.GracePeriodSeconds != 0 || o.Preconditions == nil ||
				*o.Preconditions.UID != "u" {
				r.t.Errorf("removed with %+v", o)
			}
			return true
		}
	}
	return false
}

func TestGracefulDelete(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(deleting(30))
	e := entry("running", tasks{"web": running(0, epoch)})
	r.must(r.ender.terminate(ctx, r.newPass(pod, e, true)))
	r.wantAgentCalls("stop a1 by 30s")
	if r.removed() || r.read(pod).Status.Phase != corev1.PodRunning {
		t.Error("the pod was removed while it runs")
	}
	e.Allocs[0] = newAlloc("a1", "running", tasks{"web": crashed(143, 1, epoch, epoch)})
	r.must(r.ender.terminate(ctx, r.newPass(r.read(pod), e, true)))
	r.wantRequests("DELETE job/" + jobID)
	e.Job.Stopped = true
	r.must(r.ender.terminate(ctx, r.newPass(r.read(pod), e, true)))
	r.wantRequests()
	e.Allocs[0] = newAlloc("a1", "complete", tasks{"web": ended(143, epoch, epoch)})
	r.must(r.ender.terminate(ctx, r.newPass(r.read(pod), e, true)))
	all := strings.Join(r.patches(), "\n")
	if !strings.Contains(all, `"phase":"Failed"`) || !strings.Contains(all, `"exitCode":143`) {
		t.Errorf("the end is not reported: %s", all)
	}
	if !r.removed() {
		t.Error("the pod was not removed")
	}
}

func TestDeleteWithLessTime(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(deleting(5))
	e := entry("running", tasks{"web": running(0, epoch), "done": ended(0, epoch, epoch)})
	e.Job.Stopped = true // Nomad would wait for the 30 seconds of the spec
	if left := r.must(r.ender.terminate(ctx, r.newPass(pod, e, true))); left != 5*time.Second {
		t.Errorf("requeue after %s", left)
	}
	r.clock.Step(4900 * time.Millisecond)
	r.must(r.ender.terminate(ctx, r.newPass(r.read(pod), e, true)))
	r.wantRequests()
	r.clock.Step(100 * time.Millisecond)
	r.must(r.ender.terminate(ctx, r.newPass(r.read(pod), e, true)))
	r.wantRequests("PUT client/allocation/a1/signal web SIGKILL")
}

func TestDeleteOfWhatNeverRan(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(deleting(30))
	r.must(r.ender.terminate(ctx, r.newPass(pod, entry("", nil), false)))
	r.wantRequests()
	if !r.removed() {
		t.Error("a pod without a job is not removed")
	}
	r = newFixture(t)
	pod = r.pod(deleting(30))
	e := entry("", nil)
	e.Allocs = nil
	r.must(r.ender.terminate(ctx, r.newPass(pod, e, true)))
	r.wantRequests("DELETE job/"+jobID, "GET job/"+jobID+"/allocations")
	if !r.removed() {
		t.Error("a pod without an allocation is not removed")
	}
	// Nomad has placed it, but the event has not arrived.
	r = newFixture(t)
	pod = r.pod(deleting(30))
	r.nomad.answer("GET job/"+jobID+"/allocations", http.StatusOK, `[{"ID":"a1"}]`)
	if delay := r.must(r.ender.terminate(ctx, r.newPass(pod, e, true))); delay == 0 || r.removed() {
		t.Errorf("requeue after %s, removed %v", delay, r.removed())
	}
}

func TestDeleteTrouble(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(deleting(30))
	r.nomad.answer("DELETE job/"+jobID, http.StatusInternalServerError, "No cluster leader")
	if _, err := r.ender.terminate(ctx, r.newPass(pod, entry("running", nil), true)); err == nil || r.removed() {
		t.Errorf("%v", err)
	}
	r.nomad.answer("DELETE job/"+jobID, http.StatusNotFound, "job not found")
	r.must(r.ender.terminate(ctx, r.newPass(pod, entry("complete", tasks{"web": ended(0, epoch, epoch)}), true)))
	if !r.removed() {
		t.Error("the pod was not removed")
	}
}

// reportDeletion reports the deletion of a pod by the watch.
func (r *fixture) reportDeletion(uid types.UID, grace int64) {
	r.podDeleted(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{UID: uid, DeletionGracePeriodSeconds: &grace}, Spec: corev1.PodSpec{NodeName: "n"},
	})
}

func TestReap(t *testing.T) {
	r := newFixture(t)
	r.reportDeletion("u", 30)
	e := r.addJob("u", "ns/p")
	e.Allocs = []*api.Allocation{newAlloc("a1", "running", tasks{"web": running(0, epoch)})}
	r.must(r.cleanUp(ctx, "u", e, true))
	r.wantRequests("DELETE job/" + jobID)
	e.Job.Stopped = true
	r.must(r.cleanUp(ctx, "u", e, true))
	r.wantRequests()
	e.Allocs[0].ClientStatus = "complete"
	r.nomad.vars[translate.VariablePath(jobID)] = nil
	r.nomad.vars["nomad/jobs/k8s-c1-v"] = nil // of another pod
	r.must(r.cleanUp(ctx, "u", e, true))
	r.wantRequests("GET vars", "DELETE var/"+translate.VariablePath(jobID), "DELETE job/"+jobID+" purge")
	if len(r.nomad.vars) != 1 {
		t.Errorf("Variables left: %v", r.nomad.vars)
	}
	if got := r.nomad.collected; !slices.Equal(got, []string{"/v1/client/allocation/a1/gc"}) {
		t.Errorf("deleted allocations: %v", got)
	}
	r.must(r.cleanUp(ctx, "u", e, false))
	r.wantNoState()
}

func TestForceDeleteKills(t *testing.T) {
	r := newFixture(t)
	r.reportDeletion("u", 0)
	e := r.addJob("u", "ns/p")
	e.Job.Stopped = true
	e.Allocs = []*api.Allocation{newAlloc("a1", "running", tasks{"web": running(0, epoch)})}
	r.clock.Step(r.must(r.cleanUp(ctx, "u", e, true)))
	r.wantRequests()
	if waited := r.clock.Since(epoch); waited != 2*time.Second {
		t.Errorf("the container has %s after its signal, want 2s", waited)
	}
	r.must(r.cleanUp(ctx, "u", e, true))
	r.wantRequests("PUT client/allocation/a1/signal web SIGKILL")
	r.nomad.answer("PUT client/allocation/a1/signal", http.StatusInternalServerError, "Task not running")
	r.must(r.cleanUp(ctx, "u", e, true)) // the container has ended already
}

func TestPurgeTrouble(t *testing.T) {
	purge := "DELETE job/" + jobID + " purge"
	for _, what := range []string{"GET vars", "DELETE var/" + translate.VariablePath(jobID), purge} {
		r := newFixture(t)
		r.reportDeletion("u", 30)
		e := r.addJob("u", "ns/p")
		e.Job.Stopped = true
		r.nomad.vars[translate.VariablePath(jobID)] = nil
		r.nomad.answer(what, http.StatusInternalServerError, "no")
		if _, err := r.cleanUp(ctx, "u", e, true); err == nil {
			t.Errorf("%s: no error", what)
		}
		r.nomad.resetAnswers()
		r.must(r.cleanUp(ctx, "u", e, true))
		if got := r.nomad.take(); !slices.Contains(got, purge) {
			t.Errorf("%s: %v", what, got)
		}
	}
}

func TestOrphanOfOneIsReaped(t *testing.T) {
	r := newFixture(t)
	r.addJob("v", "ns/other")
	r.cachePod(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "other", UID: "v"}})
	e := r.addJob("u", "ns/p")
	if wait := r.must(r.cleanUp(ctx, "u", e, true)); wait != 0 {
		t.Errorf("wait %s", wait)
	}
	r.wantRequests("DELETE job/"+jobID, "GET vars", "DELETE job/"+jobID+" purge")
}

// The pod is missing in the cache, but exists in the API server.
func TestOrphanThatIsNone(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(nil)
	if err := r.pods.informers[0].GetIndexer().Delete(pod); err != nil {
		t.Fatal(err)
	}
	r.podDeleted(cache.DeletedFinalStateUnknown{Obj: pod})
	e := r.addJob("u", "ns/p")
	if wait := r.must(r.cleanUp(ctx, "u", e, true)); wait == 0 {
		t.Error("the job is deleted")
	}
	r.wantRequests()
	// The API server does not answer.
	r.kube.PrependReactor("get", "pods", func(clienttesting.Action) (bool, runtime.Object, error) {
		return true, nil, errors.New("unreachable")
	})
	if _, err := r.cleanUp(ctx, "u", e, true); err == nil {
		t.Error("no error, although the API server does not answer")
	}
	r.wantRequests()
}

func TestForeignJobNameIsLeftAlone(t *testing.T) {
	r := newFixture(t)
	if _, err := r.cleanUp(ctx, "u", r.addJob("u", "somebody's"), true); err == nil ||
		!strings.Contains(err.Error(), "is kept") {
		t.Errorf("%v", err)
	}
	r.wantRequests()
}

// A new or restored API server has few of the pods or none.
func TestManyOrphansAreLeftAlone(t *testing.T) {
	for _, c := range []struct {
		jobs, pods int
		guarded    bool
	}{
		{1, 0, false},   // the only one
		{2, 0, true},    // all
		{3, 0, true},    // all
		{10, 7, false},  // a few of many
		{10, 6, true},   // many
		{50, 0, true},   // all
		{10, 10, false}, // none
	} {
		t.Run(fmt.Sprintf("%d of %d", c.jobs-c.pods, c.jobs), func(t *testing.T) {
			r := newFixture(t)
			for i := range c.jobs {
				uid, name := types.UID(fmt.Sprint("u", i)), fmt.Sprint("p", i)
				r.addJob(uid, "ns/"+name)
				if i >= c.jobs-c.pods {
					r.cachePod(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, UID: uid}})
				}
			}
			want := time.Duration(0)
			if c.guarded {
				want = 10 * time.Minute
			}
			if got := r.cleaner.GuardOrphans(); got != want {
				t.Errorf("kept for %s, want %s", got, want)
			}
			if !c.guarded {
				return
			}
			r.clock.Step(9 * time.Minute)
			if got := r.cleaner.GuardOrphans(); got != time.Minute {
				t.Errorf("after nine minutes, kept for %s", got)
			}
			r.clock.Step(time.Minute)
			if got := r.cleaner.GuardOrphans(); got != 0 {
				t.Errorf("after ten minutes, kept for %s", got)
			}
		})
	}
}

// Nomad garbage-collects stopped jobs, but not their Variables, which may contain Secrets.
func TestVariablesOfCollectedJobs(t *testing.T) {
	r := newFixture(t)
	r.reportDeletion("u", 30)
	r.must(r.cleanUp(ctx, "u", allocs.Entry{}, false))
	if got := strings.Join(r.nomad.take(), "\n"); !strings.Contains(got, "GET vars") {
		t.Errorf("the Variables were not listed: %s", got)
	}
	// There is no request for an unknown pod.
	r.must(r.cleanUp(ctx, "v", allocs.Entry{}, false))
	r.wantRequests()
}

// If no container could be started, a new job replaces the old one after the kubelet's back-off for images.
func TestStartAgain(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(func(p *corev1.Pod) { p.Spec.RestartPolicy = corev1.RestartPolicyNever })
	failed := &api.TaskState{State: "dead", Failed: true, Events: []*api.TaskEvent{
		{Type: api.TaskDriverFailure, Time: epoch.UnixNano(), DisplayMessage: "Failed to pull `img`: no such host"},
	}}
	e := allocs.Entry{Job: podJob(), Allocs: []*api.Allocation{newAlloc("a1", "failed", tasks{"web": failed})}}
	delay, err := r.starter.recreateJob(ctx, r.newPass(pod, e, true))
	if err != nil || delay != 10*time.Second {
		t.Errorf("requeue after %s, %v", delay, err)
	}
	got := r.read(pod)
	if w := got.Status.ContainerStatuses[0].State.Waiting; got.Status.Phase != corev1.PodPending || w == nil ||
		w.Reason != "ErrImagePull" {
		t.Errorf("phase %s, %+v", got.Status.Phase, got.Status.ContainerStatuses[0].State)
	}
	if asked := strings.Join(r.nomad.take(), "\n"); !strings.Contains(asked, "DELETE job/") ||
		strings.Contains(asked, "purge") {
		t.Errorf("the job must be stopped, and not purged yet: %s", asked)
	}
	e.Job.Stopped = true
	r.clock.Step(10 * time.Second)
	if _, err := r.starter.recreateJob(ctx, r.newPass(got, e, true)); err != nil {
		t.Fatal(err)
	}
	if asked := strings.Join(r.nomad.take(), "\n"); !strings.Contains(asked, "purge") {
		t.Errorf("the job was not purged: %s", asked)
	}
	// The next job fails, too.
	e.Allocs = []*api.Allocation{newAlloc("a2", "failed", tasks{"web": failed})}
	if delay, err = r.starter.recreateJob(ctx, r.newPass(got, e, true)); err != nil || delay != 20*time.Second {
		t.Errorf("requeue after %s, %v", delay, err)
	}
	if w := r.read(pod).Status.ContainerStatuses[0].State.Waiting; w == nil || w.Reason != "ImagePullBackOff" {
		t.Errorf("%+v", w)
	}
	// If a container has started once, the job is not recreated.
	started := newAlloc("a3", "failed", tasks{"web": ended(5, epoch, epoch.Add(time.Second))})
	if r.newPass(pod, allocs.Entry{Allocs: []*api.Allocation{started}}, true).FailedToStart() {
		t.Error("a pod that has run would run again")
	}
}

// After the pods of many orphans have come back, a second loss gets the whole delay again.
func TestOrphanGuardStartsAgain(t *testing.T) {
	r := newFixture(t)
	var pods []*corev1.Pod
	for _, name := range []string{"a", "b"} {
		r.addJob(types.UID(name), "ns/"+name)
		pods = append(pods, &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, UID: types.UID(name)},
			Status:     corev1.PodStatus{Phase: corev1.PodRunning}, Spec: corev1.PodSpec{NodeName: "n"},
		})
	}
	for range 2 {
		if wait := r.must(r.reconcile(ctx, "a")); wait != r.OrphanGuard {
			t.Fatalf("the jobs are kept for %s, want %s", wait, r.OrphanGuard)
		}
		for _, pod := range pods {
			r.cachePod(pod)
			r.must(r.reconcile(ctx, pod.UID))
		}
		r.clock.Step(time.Hour)
		for _, pod := range pods {
			if err := r.pods.informers[0].GetIndexer().Delete(pod); err != nil {
				t.Fatal(err)
			}
		}
	}
}
