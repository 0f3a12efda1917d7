package fleet

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/service"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

var (
	strict = flag.Bool("strict", false, "fail when a goal is missed")
	output = flag.String("figures", "../../../.dev/bench-fleet.json", "the JSON file to write")
)

const (
	namespace  = "default"
	toleration = 5 * time.Second
)

type fleet struct {
	*devcluster.Cluster
	kube   *kubernetes.Clientset
	nomad  *api.Client
	report *figures.Report
}

var must = testbed.Must

func await(b *testing.B, what string, done func() bool) {
	b.Helper()
	testbed.Await(b, 4*time.Minute, what, done)
}

func BenchmarkFleet(b *testing.B) {
	c := testbed.Up(b, devcluster.Options{Clients: 3, NoTaints: true})
	f := fleet{c.Cluster, c.Kube, c.Nomad, figures.New(*strict)}
	f.lose(b, c.Machines()[1], 3)
	f.drain(b, c.Machines()[0], 20)
	must(b, f.report.Write(*output))
}

// deploy starts a Deployment of web servers on a client, with a Service.
func (f fleet) deploy(b *testing.B, app string, m *devcluster.Machine, replicas int32) *service.Service {
	labels := map[string]string{"app": app}
	affinity := `[{attribute: "${node.unique.name}", operator: "!=", value: ` + m.Name + ", weight: -100}]"
	_, err := f.kube.AppsV1().Deployments(namespace).Create(b.Context(), &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: app},
		Spec: appsv1.DeploymentSpec{
			Replicas: &replicas, Selector: &metav1.LabelSelector{MatchLabels: labels},
			Template: corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{
					Labels: labels, Annotations: map[string]string{translate.AnnotationAffinities: affinity},
				},
				Spec: corev1.PodSpec{
					Tolerations: []corev1.Toleration{{
						Key: corev1.TaintNodeUnreachable, Operator: corev1.TolerationOpExists,
						Effect: corev1.TaintEffectNoExecute, TolerationSeconds: new(int64(toleration.Seconds())),
					}},
					Containers: []corev1.Container{{
						Name: "web", Image: "busybox:1.36",
						Command: []string{"sh", "-c", "trap exit TERM; hostname >/tmp/index.html; httpd -h /tmp; sleep 1d & wait"},
						ReadinessProbe: &corev1.Probe{PeriodSeconds: 1, TimeoutSeconds: 5, ProbeHandler: corev1.ProbeHandler{
							HTTPGet: &corev1.HTTPGetAction{Port: intstr.FromInt(80)},
						}},
						// As on a kubelet, a server must answer until its callers know that it ends.
						Lifecycle: &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{Sleep: &corev1.SleepAction{Seconds: 3}}},
					}},
				},
			},
		},
	}, metav1.CreateOptions{})
	must(b, err)
	s, err := service.Create(b.Context(), f.kube, namespace, app)
	must(b, err)
	await(b, "all pods are ready on "+m.Name, func() bool { return len(s.Endpoints()) == int(replicas) })
	if on, _ := f.pods(b, app, m); len(on) != int(replicas) {
		b.Fatalf("%d of %d pods are on %s", len(on), replicas, m.Name)
	}
	return s
}

// pods returns the pods of an app on a client, and the number of ready ones elsewhere.
func (f fleet) pods(b *testing.B, app string, m *devcluster.Machine) (on []corev1.Pod, elsewhere int) {
	list, err := f.kube.CoreV1().Pods(namespace).List(b.Context(), metav1.ListOptions{LabelSelector: "app=" + app})
	must(b, err)
	for _, p := range list.Items {
		if p.Annotations[translate.AnnotationClient] == m.Name {
			on = append(on, p)
		} else if ready(p) {
			elsewhere++
		}
	}
	return on, elsewhere
}

func ready(p corev1.Pod) bool {
	return slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
}

// lose cuts off a client. The toleration begins when Nomad says that it has lost the client.
func (f fleet) lose(b *testing.B, m *devcluster.Machine, replicas int32) {
	f.deploy(b, "lost", m, replicas)
	await(b, "Nomad knows that the pods run", func() bool {
		pending, _, err := f.nomad.Allocations().List(&api.QueryOptions{Filter: `ClientStatus == "pending"`})
		return err == nil && len(pending) == 0
	})
	must(b, m.Cut(b.Context()))
	await(b, "Nomad has lost the client", func() bool { return f.client(b, m).Status != api.NodeStatusReady })
	end := time.Now().Add(toleration)
	await(b, "the pods are replaced", func() bool { _, n := f.pods(b, "lost", m); return n == int(replicas) })
	took := time.Since(end)
	f.report.Goal(b, fmt.Sprintf("end of the toleration to %d Ready replacements", replicas),
		took.Round(10*time.Millisecond).String(), "", "10s", took <= 10*time.Second)
	must(b, m.Start(b.Context()))
	await(b, "the old pods are gone", func() bool { on, _ := f.pods(b, "lost", m); return len(on) == 0 })
}

func (f fleet) client(b *testing.B, m *devcluster.Machine) *api.NodeListStub {
	nodes, _, err := f.nomad.Nodes().List(&api.QueryOptions{Filter: fmt.Sprintf("Name == %q", m.Name)})
	must(b, err)
	return nodes[0]
}

// drain drains a client that has all pods of a Service, while four callers send requests.
func (f fleet) drain(b *testing.B, m *devcluster.Machine, replicas int32) {
	s := f.deploy(b, "drained", m, replicas)
	_, err := f.kube.PolicyV1().PodDisruptionBudgets(namespace).Create(b.Context(), &policyv1.PodDisruptionBudget{
		ObjectMeta: metav1.ObjectMeta{Name: "drained"},
		Spec: policyv1.PodDisruptionBudgetSpec{
			Selector:       &metav1.LabelSelector{MatchLabels: map[string]string{"app": "drained"}},
			MaxUnavailable: new(intstr.FromString("25%")),
		},
	}, metav1.CreateOptions{})
	must(b, err)
	var sent, failed atomic.Int64
	var callers sync.WaitGroup
	ctx, cancel := context.WithCancel(b.Context())
	defer callers.Wait()
	defer cancel()
	for range 4 {
		callers.Go(func() {
			wait.Until(func() {
				sent.Add(1)
				if _, err := s.Get("/"); err != nil {
					failed.Add(1)
					b.Log(err)
				}
			}, 50*time.Millisecond, ctx.Done())
		})
	}
	begin := time.Now()
	_, err = f.nomad.Nodes().UpdateDrain(f.client(b, m).ID, &api.DrainSpec{Deadline: time.Hour}, false, nil)
	must(b, err)
	await(b, "the drain is complete", func() bool {
		on, elsewhere := f.pods(b, "drained", m)
		return len(on) == 0 && elsewhere == int(replicas) && !f.client(b, m).Drain
	})
	f.report.Add(fmt.Sprintf("drain of %d pods", replicas), time.Since(begin).Round(time.Second).String(), "")
	f.report.Goal(b, "failed requests in that drain", fmt.Sprintf("%d of %d", failed.Load(), sent.Load()), "", "0",
		failed.Load() == 0)
}
