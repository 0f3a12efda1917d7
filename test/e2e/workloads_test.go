package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// template returns a pod template for a controller, with the label app=name.
func template(name, script string, opts ...option) corev1.PodTemplateSpec {
	p := pod(name, script, append([]option{restart(corev1.RestartPolicyAlways)}, opts...)...)
	p.Labels = map[string]string{"app": name}
	p.Name = ""
	return corev1.PodTemplateSpec{ObjectMeta: p.ObjectMeta, Spec: p.Spec}
}

func selector(name string) *metav1.LabelSelector {
	return &metav1.LabelSelector{MatchLabels: map[string]string{"app": name}}
}

func createDeployment(t *testing.T, ns, name string, replicas int32, tmpl corev1.PodTemplateSpec) {
	t.Helper()
	d := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: appsv1.DeploymentSpec{
		Replicas: &replicas, Selector: selector(name), Template: tmpl,
	}}
	if _, err := kube.AppsV1().Deployments(ns).Create(t.Context(), d, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
}

// podsOf returns the pods with the label app=APP that are not being deleted, sorted by name.
func podsOf(t *testing.T, ns, app string) []corev1.Pod {
	t.Helper()
	list, err := kube.CoreV1().Pods(ns).List(t.Context(), metav1.ListOptions{LabelSelector: "app=" + app})
	if err != nil {
		t.Fatal(err)
	}
	pods := slices.DeleteFunc(list.Items, func(p corev1.Pod) bool { return p.DeletionTimestamp != nil })
	slices.SortFunc(pods, func(a, b corev1.Pod) int { return strings.Compare(a.Name, b.Name) })
	return pods
}

func uids(pods []corev1.Pod) []types.UID {
	var out []types.UID
	for i := range pods {
		out = append(out, pods[i].UID)
	}
	return out
}

// kubectl rollout status, restart and undo work for a Deployment.
func TestRollout(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	env := func(value string) option {
		return func(p *corev1.Pod) { p.Spec.Containers[0].Env = []corev1.EnvVar{{Name: "VERSION", Value: value}} }
	}
	createDeployment(t, ns, "web", 2, template("web", idle, env("one")))
	awaitRollout := func() []types.UID {
		t.Helper()
		kubectl(t, "-n", ns, "rollout", "status", "deployment/web", "--timeout=90s")
		kubectl(t, "-n", ns, "wait", "deployment/web", "--for=condition=Available", "--timeout=10s")
		pods := podsOf(t, ns, "web")
		if len(pods) != 2 || !ready(&pods[0]) || !ready(&pods[1]) {
			t.Fatalf("got %d pods after the rollout, want 2 that are ready", len(pods))
		}
		return uids(pods)
	}
	replaced := func(a, b []types.UID) bool { return !slices.Contains(a, b[0]) && !slices.Contains(a, b[1]) }
	// Do not use "kubectl exec deploy/web", which can select an old pod that is about to end.
	version := func() string {
		return kubectl(t, "-n", ns, "exec", podsOf(t, ns, "web")[0].Name, "--", "sh", "-c", "echo $VERSION")
	}
	first := awaitRollout()
	kubectl(t, "-n", ns, "rollout", "restart", "deployment/web")
	second := awaitRollout()
	if !replaced(first, second) || version() != "one\n" {
		t.Errorf("after the restart: got pods %v, want new ones with VERSION=one; before: %v", second, first)
	}
	kubectl(t, "-n", ns, "set", "env", "deployment/web", "VERSION=two")
	third := awaitRollout()
	if got := version(); got != "two\n" || !replaced(second, third) {
		t.Errorf("after the change: got pods %v with VERSION=%q, want new ones with VERSION=two; before: %v",
			third, got, second)
	}
	kubectl(t, "-n", ns, "rollout", "undo", "deployment/web")
	if fourth := awaitRollout(); !replaced(third, fourth) || version() != "one\n" {
		t.Errorf("after the undo: got pods %v, want new ones with VERSION=one; before: %v", fourth, third)
	}
	for _, p := range podsOf(t, ns, "web") {
		if st := p.Status.ContainerStatuses; len(st) != 1 || st[0].RestartCount != 0 {
			t.Errorf("pod %s: want 1 container without restarts, got:\n%s", p.Name, describe(&p))
		}
	}
}

// The pods of a StatefulSet start in order, one at a time. Replaced pods keep their names. A rolling update replaces
// only the pods from its partition on.
func TestStatefulSet(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	const n = 3
	set := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: "db"}, Spec: appsv1.StatefulSetSpec{
		Replicas: new(int32(n)), Selector: selector("db"), ServiceName: "db", Template: template("db", "hostname; "+idle),
	}}
	if _, err := kube.AppsV1().StatefulSets(ns).Create(t.Context(), set, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	awaitRollout := func() []corev1.Pod {
		t.Helper()
		kubectl(t, "-n", ns, "rollout", "status", "statefulset/db", "--timeout=120s")
		pods := podsOf(t, ns, "db")
		if len(pods) != n {
			t.Fatalf("got %d pods, want %d", len(pods), n)
		}
		for i := range pods {
			if want := fmt.Sprintf("db-%d", i); pods[i].Name != want {
				t.Errorf("got pod %s, want %s", pods[i].Name, want)
			}
		}
		return pods
	}
	checkOrder := func(pods []corev1.Pod) {
		t.Helper()
		for i := 1; i < len(pods); i++ {
			before, after := &pods[i-1], &pods[i]
			readyAt := conditionOf(before, corev1.PodReady).LastTransitionTime
			if after.CreationTimestamp.Before(&readyAt) {
				t.Errorf("%s was created at %s, before %s was ready at %s",
					after.Name, after.CreationTimestamp, before.Name, readyAt)
			}
		}
	}
	first := awaitRollout()
	checkOrder(first)
	for i := range first {
		awaitLog(t, &first[i], first[i].Name+"\n")
	}
	// The controller replaces a deleted pod under the same name, and only that pod.
	kubectl(t, "-n", ns, "delete", "pod", "db-1", "--wait=false")
	eventually(t, 60*time.Second, "db-1 is replaced", func() error {
		p, err := kube.CoreV1().Pods(ns).Get(t.Context(), "db-1", metav1.GetOptions{})
		if err == nil && (p.UID == first[1].UID || !ready(p)) {
			err = fmt.Errorf("%s", describe(p))
		}
		return err
	})
	second := awaitRollout()
	if second[0].UID != first[0].UID || second[2].UID != first[2].UID {
		t.Error("the deletion of db-1 replaced other pods, too")
	}
	patch := func(partition int, version string) {
		t.Helper()
		kubectl(t, "-n", ns, "patch", "statefulset", "db", "--type=strategic", "-p", fmt.Sprintf(
			`{"spec":{"updateStrategy":{"rollingUpdate":{"partition":%d}},`+
				`"template":{"metadata":{"annotations":{"version":%q}}}}}`, partition, version))
	}
	patch(2, "two")
	third := awaitRollout()
	if third[0].UID != second[0].UID || third[1].UID != second[1].UID ||
		third[2].UID == second[2].UID || third[2].Annotations["version"] != "two" {
		t.Errorf("partition 2: got pods %v, want only the last one replaced; before: %v", uids(third), uids(second))
	}
	patch(0, "two")
	fourth := awaitRollout()
	if fourth[0].UID == third[0].UID || fourth[1].UID == third[1].UID || fourth[2].UID != third[2].UID {
		t.Errorf("partition 0: got pods %v, want the first two replaced; before: %v", uids(fourth), uids(third))
	}
	slices.Reverse(fourth[:2])
	checkOrder(fourth[:2]) // an update starts with the last pod
}

// kubectl drain evicts the pods of a virtual node, except those of DaemonSets. It respects a disruption budget.
func TestDrain(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	onDrained := func(p *corev1.Pod) {
		p.Spec.NodeSelector = map[string]string{"example.com/drained": "yes"}
		p.Spec.Tolerations = []corev1.Toleration{{Operator: corev1.TolerationOpExists}}
	}
	createDeployment(t, ns, "web", 2, template("web", idle, func(p *corev1.Pod) {
		onDrained(p)
		// Do not tolerate the taint of a cordoned node.
		p.Spec.Tolerations[0].Key = "example.com/drained"
		p.Spec.Volumes = []corev1.Volume{emptyDir("data")}
		p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
	}))
	agent := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Name: "agent"}, Spec: appsv1.DaemonSetSpec{
		Selector: selector("agent"), Template: template("agent", idle, onDrained),
	}}
	if _, err := kube.AppsV1().DaemonSets(ns).Create(t.Context(), agent, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	budget := &policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Name: "web"},
		Spec: policyv1.PodDisruptionBudgetSpec{MinAvailable: new(intstr.FromInt32(1)), Selector: selector("web")}}
	if _, err := kube.PolicyV1().PodDisruptionBudgets(ns).Create(t.Context(), budget, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	awaitRollouts := func() {
		t.Helper()
		for _, what := range []string{"deployment/web", "daemonset/agent"} {
			kubectl(t, "-n", ns, "rollout", "status", what, "--timeout=90s")
		}
	}
	drainedPods := func() (pods []corev1.Pod) {
		for _, p := range podsOf(t, ns, "web") {
			if p.Spec.NodeName == drainedNode {
				pods = append(pods, p)
			}
		}
		return pods
	}
	awaitRollouts()
	eventually(t, 20*time.Second, "the budget allows an eviction", func() error {
		b, err := kube.PolicyV1().PodDisruptionBudgets(ns).Get(t.Context(), "web", metav1.GetOptions{})
		if err == nil && b.Status.DisruptionsAllowed != 1 {
			err = fmt.Errorf("got %d allowed disruptions, want 1", b.Status.DisruptionsAllowed)
		}
		return err
	})
	before := drainedPods()
	daemons := uids(podsOf(t, ns, "agent"))

	out, err := tryKubectl(t, "", "drain", drainedNode, "--timeout=20s")
	if err == nil || !strings.Contains(out, "DaemonSet-managed") || !strings.Contains(out, "local storage") {
		t.Errorf("drain without flags: want errors about the DaemonSet and local storage, got %v\n%s", err, out)
	}
	out, err = tryKubectl(t, "", "drain", drainedNode, "--ignore-daemonsets", "--delete-emptydir-data", "--timeout=9s")
	if err == nil || !strings.Contains(out, "disruption budget") {
		t.Errorf("drain with a disruption budget: want an error about the budget, got %v\n%s", err, out)
	}
	if left := drainedPods(); len(before) != 2 || len(left) != 1 || !ready(&left[0]) ||
		!slices.Contains(uids(before), left[0].UID) {
		t.Errorf("got %d pods before and %d after the drain with a budget, want 2 and 1", len(before), len(left))
	}
	kubectl(t, "uncordon", drainedNode)
	awaitRollouts()

	kubectl(t, "-n", ns, "delete", "pdb", "web")
	kubectl(t, "drain", drainedNode, "--ignore-daemonsets", "--delete-emptydir-data", "--timeout=60s")
	if left := drainedPods(); len(left) != 0 {
		t.Errorf("got %d pods after the drain, want 0", len(left))
	}
	if now := podsOf(t, ns, "agent"); !slices.Equal(uids(now), daemons) || !ready(&now[0]) {
		t.Error("the pod of the DaemonSet was evicted")
	}
	node, err := kube.CoreV1().Nodes().Get(t.Context(), drainedNode, metav1.GetOptions{})
	if err != nil || !node.Spec.Unschedulable {
		t.Errorf("the node is not cordoned (error: %v)", err)
	}
	kubectl(t, "uncordon", drainedNode)
	awaitRollouts()
	if now := drainedPods(); len(now) != 2 {
		t.Errorf("got %d pods after the uncordon, want 2", len(now))
	}
}

// This test has two parts that take a minute, so they run at the same time: an exec session without traffic, and the
// schedule of a CronJob. The session is idle for longer than the timeouts on its way, of which the longest is the 30 s
// for the creation of its streams.
func TestIdleExecAndCronJob(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	await(t, kube, create(t, kube, ns, pod("p", idle)), 60*time.Second, "ready", ready)
	session := startKubectl(t, nil, "-n", ns, "exec", "p", "--", "sh", "-c", "echo begun; sleep 40; echo over; exit 9")
	start := time.Now()
	session.awaitOutput(t, "begun", 30*time.Second)

	tmpl := template("tick", "date +%s")
	tmpl.Spec.RestartPolicy = corev1.RestartPolicyNever
	cron := &batchv1.CronJob{ObjectMeta: metav1.ObjectMeta{Name: "tick"}, Spec: batchv1.CronJobSpec{
		Schedule: "* * * * *", JobTemplate: batchv1.JobTemplateSpec{Spec: batchv1.JobSpec{Template: tmpl}},
	}}
	if _, err := kube.BatchV1().CronJobs(ns).Create(t.Context(), cron, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	kubectl(t, "-n", ns, "create", "job", "by-hand", "--from=cronjob/tick")
	kubectl(t, "-n", ns, "wait", "job/by-hand", "--for=condition=complete", "--timeout=60s")
	var scheduled string
	eventually(t, 80*time.Second, "the CronJob creates a job", func() error {
		jobs, err := kube.BatchV1().Jobs(ns).List(t.Context(), metav1.ListOptions{})
		if err != nil {
			return err
		}
		for _, j := range jobs.Items {
			if j.Name != "by-hand" && metav1.GetControllerOf(&j) != nil {
				scheduled = j.Name
				return nil
			}
		}
		return fmt.Errorf("got %d jobs, none of them scheduled", len(jobs.Items))
	})
	kubectl(t, "-n", ns, "wait", "job/"+scheduled, "--for=condition=complete", "--timeout=60s")
	if out := strings.TrimSpace(kubectl(t, "-n", ns, "logs", "job/"+scheduled)); len(out) != 10 {
		t.Errorf("got log %q, want a Unix time", out)
	}
	kubectl(t, "-n", ns, "delete", "cronjob", "tick")

	if err := session.awaitExit(t, 90*time.Second); exitCode(err) != 9 {
		t.Errorf("the exec session ended after %s with %v, want exit code 9; output %q",
			time.Since(start).Round(time.Second), err, session.out.buf.String())
	}
	session.awaitOutput(t, "over", time.Second)
	if took := time.Since(start); took < 39*time.Second {
		t.Errorf("the exec session ended after %s, want at least 39s", took)
	}
}
