package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func docker(t *testing.T, m *devcluster.Machine, args ...string) (string, error) {
	out, err := exec.CommandContext(t.Context(), "docker", append([]string{"-H", m.DockerHost()}, args...)...).Output()
	return string(out), err
}

// impatient makes a pod tolerate an unreachable client for two seconds.
func impatient(p *corev1.Pod) {
	p.Spec.Tolerations = append(p.Spec.Tolerations, corev1.Toleration{
		Key: corev1.TaintNodeUnreachable, Operator: corev1.TolerationOpExists, Effect: corev1.TaintEffectNoExecute,
		TolerationSeconds: new(int64(2)),
	})
}

func terminating(p *corev1.Pod) bool { return p.DeletionTimestamp != nil }

// budget creates a PodDisruptionBudget with the name of an app.
func (f fleet) budget(t *testing.T, ns, app string, unavailable int32) {
	t.Helper()
	selector, _ := workloadOf(app)
	_, err := f.kube.PolicyV1().PodDisruptionBudgets(ns).Create(t.Context(), &policyv1.PodDisruptionBudget{
		ObjectMeta: metav1.ObjectMeta{Name: app},
		Spec:       policyv1.PodDisruptionBudgetSpec{Selector: selector, MaxUnavailable: new(intstr.FromInt32(unavailable))},
	}, metav1.CreateOptions{})
	must(t, err)
}

func (f fleet) testDrain(t *testing.T, ns string) {
	f.deploy(t, ns, "web", 3, nearClient("client-1"))
	f.deploy(t, ns, "stuck", 1, nearClient("client-1"))
	job := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Name: "work"}}
	_, job.Spec.Template = workloadOf("work", nearClient("client-1"), restart(corev1.RestartPolicyNever))
	_, err := f.kube.BatchV1().Jobs(ns).Create(t.Context(), job, metav1.CreateOptions{})
	must(t, err)
	for app, n := range map[string]int{"web": 3, "stuck": 1, "work": 1} {
		if got := f.awaitReady(t, ns, app, n); got["client-1"] != n {
			t.Fatalf("the pods of %s are on %v, want all on client-1", app, got)
		}
	}
	stuck, work := &f.pods(t, ns, "stuck")[0], &f.pods(t, ns, "work")[0]
	f.budget(t, ns, "web", 1)
	f.budget(t, ns, "stuck", 0)

	id := f.clientID(t, "client-1")
	_, err = f.nomad.Nodes().UpdateDrain(id, &api.DrainSpec{Deadline: time.Hour}, false, nil)
	must(t, err)
	eventually(t, 90*time.Second, "the Deployment has left the client", func() error {
		available, left := 0, 0
		for _, p := range f.pods(t, ns, "web") {
			if ready(&p) && !terminating(&p) {
				available++
			}
			if clientOf(&p) == "client-1" {
				left++
			}
		}
		if available < 2 {
			t.Fatalf("%d of 3 pods are available, although the budget allows one disruption", available)
		}
		if left > 0 || available < 3 {
			return fmt.Errorf("%d pods are left, and %d are available", left, available)
		}
		return nil
	})
	awaitEventWith(t, f.kube, stuck, "DrainBlocked", "The disruption budget stuck needs 1 healthy pods")
	awaitEventWith(t, f.kube, work, "DrainBlocked", "waits for the pod to finish")
	for _, p := range []*corev1.Pod{stuck, work} {
		await(t, f.kube, p, time.Second, "running", func(p *corev1.Pod) bool { return ready(p) && !terminating(p) })
	}

	// At the deadline, Nomad wins. The Job's container exits with 0, but has not done its work.
	_, err = f.nomad.Nodes().UpdateDrain(id, &api.DrainSpec{Deadline: time.Second}, false, nil)
	must(t, err)
	for _, p := range []*corev1.Pod{stuck, work} {
		awaitGone(t, f.kube, p, time.Minute)
		awaitEventWith(t, f.kube, p, "NomadClientDrained", "client-1")
		f.awaitReady(t, ns, p.Labels["app"], 1)
	}
	if job, err = f.kube.BatchV1().Jobs(ns).Get(t.Context(), "work", metav1.GetOptions{}); job.Status.Succeeded > 0 {
		t.Errorf("the interrupted pod counts as a success: %+v (error: %v)", job.Status, err)
	}
	if n := len(f.pods(t, ns, "")); n != 5 {
		t.Errorf("got %d pods, want 5 and no failed ones", n)
	}

	eventually(t, time.Minute, "the drain is complete", func() error {
		_, err := f.nomad.Nodes().ToggleEligibility(id, true, nil) // fails during a drain
		return err
	})
	f.run(t, ns, pod("back", obedient, onClient("client-1")))
}

// statefulPod starts a StatefulSet with one pod on a client.
func (f fleet) statefulPod(t *testing.T, ns, client string) *corev1.Pod {
	t.Helper()
	set := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: "db"}}
	set.Spec.Selector, set.Spec.Template = workloadOf("db", nearClient(client), impatient)
	_, err := f.kube.AppsV1().StatefulSets(ns).Create(t.Context(), set, metav1.CreateOptions{})
	must(t, err)
	if got := f.awaitReady(t, ns, "db", 1); got[client] != 1 {
		t.Fatalf("the pod is on %v, want %s", got, client)
	}
	return &f.pods(t, ns, "db")[0]
}

// allocations returns the number of allocations that Nomad has ever created for a pod.
func (f fleet) allocations(t *testing.T, p *corev1.Pod) int {
	t.Helper()
	allocs, _, err := f.nomad.Jobs().Allocations(jobID(f.Cluster, p), true, nil)
	must(t, err)
	return len(allocs)
}

// awaitRunningInNomad waits until Nomad has learned that the pods run, which takes a moment longer than in Kubernetes.
// Nomad gives up a pending allocation as soon as its client is unreachable.
func (f fleet) awaitRunningInNomad(t *testing.T, ns string) {
	t.Helper()
	for _, p := range f.pods(t, ns, "") {
		if p.Status.Phase == corev1.PodFailed || p.Status.Phase == corev1.PodSucceeded {
			continue // for example, the Node of a client has refused it while the agent returned from a drain
		}
		eventually(t, 30*time.Second, "the allocation of "+p.Name+" is running", func() error {
			a, _, err := f.nomad.Allocations().Info(translate.AllocID(&p.Status), nil)
			if err == nil && a.ClientStatus != api.AllocClientStatusRunning {
				err = fmt.Errorf("it is %s", a.ClientStatus)
			}
			return err
		})
	}
}

func (f fleet) testLostClient(t *testing.T, ns string) { f.loseClient(t, ns, func() {}) }

// loseClient starts pods, calls meanwhile, and cuts off their client for some time.
func (f fleet) loseClient(t *testing.T, ns string, meanwhile func()) {
	m := f.Machines()[1]
	db := f.statefulPod(t, ns, m.Name)
	f.deploy(t, ns, "web", 1, nearClient(m.Name), impatient)
	f.awaitReady(t, ns, "web", 1)
	web := &f.pods(t, ns, "web")[0]
	patient := f.run(t, ns, pod("patient", obedient, nearClient(m.Name), restart(corev1.RestartPolicyAlways)))
	evicted := f.runDatabase(t, ns, "evicted", onClient(m.Name), impatient)
	deleted := f.runDatabase(t, ns, "deleted", onClient(m.Name))

	f.awaitRunningInNomad(t, ns)
	meanwhile()
	must(t, m.Cut(t.Context()))
	remove(t, f.kube, deleted.Pod, nil) // before anybody has noticed the cut
	unready := await(t, f.kube, web, time.Minute, "not ready", func(p *corev1.Pod) bool { return !ready(p) })
	lost := time.Now()
	awaitEventWith(t, f.kube, patient, "NomadClientDisconnected", m.Name)
	for _, p := range []*corev1.Pod{unready, db} {
		p = await(t, f.kube, p, 20*time.Second, "terminating", terminating)
		if conditionOf(p, corev1.DisruptionTarget).Status != corev1.ConditionTrue || p.Status.Phase != corev1.PodRunning {
			t.Errorf("pod %s must be Running, with the condition DisruptionTarget: %s", p.Name, describe(p))
		}
	}
	f.awaitReady(t, ns, "web", 1)
	t.Logf("the replacement is ready %s after Nomad has lost the client; the toleration is 2s", time.Since(lost))

	// The pods keep running on the client. A new leader must wait for them, too.
	f.kill(t, devcluster.NomadKubelet)
	f.start(t, devcluster.NomadKubelet)
	f.run(t, ns, pod("after-the-restart", obedient))
	now := f.pods(t, ns, "db")
	if len(now) != 1 || now[0].UID != db.UID || f.allocations(t, db) != 1 || !hasNetwork(t, m, db) {
		t.Errorf("the StatefulSet must have only its old pod, which still runs: %s", describe(&now[0]))
	}

	f.awaitOverdue(t, evicted.Pod)
	must(t, m.Start(t.Context()))
	f.awaitOrderlyEnd(t, evicted)
	f.awaitOrderlyEnd(t, deleted)
	awaitGone(t, f.kube, db, time.Minute)
	if hasNetwork(t, m, db) {
		t.Error("the pod is gone, but its container still runs")
	}
	f.awaitReady(t, ns, "db", 1)
	patient = await(t, f.kube, patient, time.Minute, "ready", ready)
	if status(patient, "c").RestartCount != 0 || terminating(patient) || f.allocations(t, patient) != 1 {
		t.Errorf("the pod that tolerates the outage has changed: %s", describe(patient))
	}
}

func (f fleet) testGone(t *testing.T, ns string) {
	m := f.Machines()[2]
	db := f.statefulPod(t, ns, m.Name)
	patient := f.run(t, ns, pod("patient", obedient, nearClient(m.Name)))
	f.awaitRunningInNomad(t, ns)
	must(t, m.Kill(t.Context()))
	db = await(t, f.kube, db, time.Minute, "terminating", terminating)

	// Run the command that the pod's status names.
	_, command, _ := strings.Cut(db.Status.Message, "run: nomad ")
	purge := exec.CommandContext(t.Context(), filepath.Join(binDir(), "nomad"), strings.Fields(command)...)
	token, err := os.ReadFile(f.ManagementTokenFile())
	must(t, err)
	purge.Env = append(os.Environ(), "NOMAD_ADDR="+f.NomadAddress(), "NOMAD_TOKEN="+strings.TrimSpace(string(token)))
	if out, err := purge.CombinedOutput(); err != nil {
		t.Fatalf("nomad %s: %v: %s", command, err, out)
	}
	awaitGone(t, f.kube, db, 30*time.Second)
	awaitGone(t, f.kube, patient, 30*time.Second)
	f.awaitReady(t, ns, "db", 1)
	awaitNoJob(t, f.nomad, jobID(f.Cluster, db), 30*time.Second)
	must(t, m.Start(t.Context()))
	f.run(t, ns, pod("back", obedient, onClient(m.Name)))
}

// testRestarts restarts Nomad, Docker and a whole machine. Services restart in place, and interrupted work fails.
func (f fleet) testRestarts(t *testing.T, ns string) {
	machines := f.Machines()
	var services []*corev1.Pod
	for _, m := range machines {
		services = append(services, f.run(t, ns, survivor(m)))
	}
	must(t, f.Stop(t.Context(), machines[0].Nomad()))
	f.start(t, machines[0].Nomad())
	work := f.run(t, ns, pod("work", "sleep 1d", onClient(machines[1].Name)))
	if p := await(t, f.kube, services[0], time.Minute, "ready", ready); status(p, "c").RestartCount != 0 ||
		!hasNetwork(t, machines[0], p) {
		t.Errorf("a restart of Nomad has disturbed the pod: %s", describe(p))
	}

	// These containers exit with 0 when Docker shuts down. Nomad sees that at once, or after the reboot.
	interrupted := []*corev1.Pod{
		f.run(t, ns, pod("interrupted", obedient, onClient(machines[0].Name), restart(corev1.RestartPolicyOnFailure))),
		f.run(t, ns, pod("shut-down", obedient, onClient(machines[2].Name))),
	}
	vm := vmPod("vm", onClient(machines[2].Name), restart(corev1.RestartPolicyAlways))
	vm.Spec.Containers[0].ReadinessProbe, vm.Spec.TerminationGracePeriodSeconds = nil, new(int64(1))
	vm = f.run(t, ns, vm)

	f.awaitRunningInNomad(t, ns)
	must(t, f.Stop(t.Context(), machines[0].Docker()))
	f.start(t, machines[0].Docker())
	// As with live-restore, the containers still run when Nomad loses its connection to Docker.
	f.kill(t, machines[1].Docker())
	f.start(t, machines[1].Docker())
	must(t, machines[2].Restart(t.Context()))

	for i, p := range services {
		if now := f.awaitOutcome(t, p); i == 1 && now.Status.Reason == "NetworkLost" {
			t.Log("after its crash, Docker has not started the sandbox again")
		} else if now = f.awaitRestart(t, machines[i], p); now.Status.PodIP != p.Status.PodIP {
			t.Errorf("the address of %s has changed from %s to %s", p.Name, p.Status.PodIP, now.Status.PodIP)
		}
		if p = f.run(t, ns, pod("new-"+p.Name, obedient, onClient(p.Name))); !hasNetwork(t, machines[i], p) {
			t.Errorf("pod %s has no network", p.Name)
		}
	}
	await(t, f.kube, work, time.Minute, "failed", phase(corev1.PodFailed))
	for _, p := range interrupted {
		if p = await(t, f.kube, p, time.Minute, "failed", phase(corev1.PodFailed)); p.Status.Reason == "" {
			t.Errorf("pod %s has no reason: %s", p.Name, describe(p))
		}
	}
	f.awaitNoRules(t, machines[0], services[0], interrupted[0])
	f.awaitNoRules(t, machines[1], services[1], work)
	f.awaitNoRules(t, machines[2], services[2])
	f.checkRebootedVM(t, machines[2], vm)
}
