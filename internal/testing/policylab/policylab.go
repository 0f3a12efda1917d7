// Package policylab has what the enforcement of NetworkPolicies reads: a real API server and a real Nomad. Its pods
// have an object and an allocation, but no containers.
package policylab

import (
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/clientegress"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/kubetest"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
)

// Lab ends the test T after an error.
type Lab struct {
	T testing.TB
	*kubetest.Server
	Nomad *nomadtest.Agent
}

// New starts Nomad in the network namespace of the process.
func New(t testing.TB, server *kubetest.Server) Lab {
	return Lab{t, server, nomadtest.Start(t, `client { meta { `+clientegress.Meta+` = "ready" } }`)}
}

// Must checks the result of a call.
func (l Lab) Must(_ any, err error) {
	if l.T.Helper(); err != nil {
		l.T.Fatal(err)
	}
}

// Await waits until done returns true.
func (l Lab) Await(what string, done func() bool) {
	l.T.Helper()
	for end := time.Now().Add(2 * time.Minute); !done(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			l.T.Fatal("timed out waiting for ", what)
		}
	}
}

// Namespace creates one that can have pods.
func (l Lab) Namespace(name string) {
	core, ctx := l.Kube.CoreV1(), l.T.Context()
	l.Must(core.Namespaces().Create(ctx, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{}))
	account := &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "default"}}
	l.Must(core.ServiceAccounts(name).Create(ctx, account, metav1.CreateOptions{}))
}

// Policy creates a NetworkPolicy from the YAML of its spec.
func (l Lab) Policy(namespace, name, spec string) {
	p := &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Name: name}}
	l.Must(nil, yaml.UnmarshalStrict([]byte(spec), &p.Spec))
	l.Must(l.Kube.NetworkingV1().NetworkPolicies(namespace).Create(l.T.Context(), p, metav1.CreateOptions{}))
}

// Pod creates a pod with the label "app".
func (l Lab) Pod(namespace, app string) *corev1.Pod {
	pod, err := l.Kube.CoreV1().Pods(namespace).Create(l.T.Context(), &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{GenerateName: app + "-", Labels: map[string]string{"app": app}},
		Spec: corev1.PodSpec{NodeName: "node", Containers: []corev1.Container{
			{Name: "c", Image: "none", Ports: []corev1.ContainerPort{{Name: "http", ContainerPort: 8080}}},
		}},
	}, metav1.CreateOptions{})
	l.Must(nil, err)
	return pod
}

// Publish writes the phase and the address of a pod into its status.
func (l Lab) Publish(pod *corev1.Pod, phase corev1.PodPhase, address string) {
	pod.ResourceVersion, pod.Status.Phase, pod.Status.PodIP = "", phase, address
	l.Must(l.Kube.CoreV1().Pods(pod.Namespace).UpdateStatus(l.T.Context(), pod, metav1.UpdateOptions{}))
}

// JobID returns the ID of a pod's job.
func JobID(pod *corev1.Pod) string { return "k8s-lab-" + string(pod.UID) }

// Allocate returns the allocation of a new job, whose task ends at once.
func (l Lab) Allocate(id string, constraints ...*api.Constraint) string {
	return l.allocate(id, api.NewTask("t", "raw_exec").SetConfig("command", "/bin/true"), constraints)
}

// Run returns the allocation of a new job, whose task runs for an hour. A pod on the network needs one, because
// netbridge's agent releases the address of an allocation that has ended.
func (l Lab) Run(id string) string {
	return l.allocate(id, api.NewTask("t", "raw_exec").SetConfig("command", "/bin/sleep").SetConfig("args", []string{"1h"}), nil)
}

func (l Lab) allocate(id string, task *api.Task, constraints []*api.Constraint) string {
	task.Require(&api.Resources{CPU: new(1), MemoryMB: new(10)})
	task.LogConfig = &api.LogConfig{Disabled: new(true)}
	job := api.NewBatchJob(id, id, "global", 50).AddDatacenter("*").AddTaskGroup(api.NewTaskGroup("g", 1).AddTask(task))
	job.Constraints = constraints
	_, _, err := l.Nomad.Client.Jobs().Register(job, nil)
	l.Must(nil, err)
	var found []*api.AllocationListStub
	l.Await("the allocation of "+id, func() bool {
		found, _, _ = l.Nomad.Client.Jobs().Allocations(id, false, nil) // none after an error
		return len(found) > 0
	})
	return found[0].ID
}
