package bench

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// namespace creates a Kubernetes namespace, and deletes it at the end of the benchmark.
func (tc *testCluster) namespace(b *testing.B) string {
	b.Helper()
	ns, err := tc.kube.CoreV1().Namespaces().Create(b.Context(),
		&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{GenerateName: "bench-"}}, metav1.CreateOptions{})
	must(b, err)
	must(b, poll(b.Context(), 20*time.Second, func(ctx context.Context) error {
		_, err := tc.kube.CoreV1().ServiceAccounts(ns.Name).Get(ctx, "default", metav1.GetOptions{})
		return err
	}))
	b.Cleanup(func() {
		if err := tc.kube.CoreV1().Namespaces().Delete(context.Background(), ns.Name, metav1.DeleteOptions{}); err != nil {
			b.Error(err)
		}
	})
	return ns.Name
}

var must = testbed.Must

func poll(ctx context.Context, limit time.Duration, f func(context.Context) error) error {
	return testbed.Poll(ctx, limit, func() error { return f(ctx) })
}

// pod returns a pod with one container for the virtual node.
func pod(name string) *corev1.Pod {
	grace, mount := int64(1), false
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: corev1.PodSpec{
			NodeSelector: map[string]string{"type": "virtual-kubelet"},
			Tolerations: []corev1.Toleration{{Key: "nomad-kubelet.io/provider",
				Operator: corev1.TolerationOpExists}},
			TerminationGracePeriodSeconds: &grace,
			AutomountServiceAccountToken:  &mount,
			Containers: []corev1.Container{{
				Name: "c", Image: image, Command: []string{"sh", "-c", "trap 'exit 0' TERM; sleep 36000 & wait"},
				Resources: corev1.ResourceRequirements{
					Requests: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("10Mi")},
				},
			}},
		},
	}
}

// mockPod returns a pod that Nomad runs with its mock driver.
func mockPod(name string) *corev1.Pod {
	p := pod(name)
	class := mockClass
	p.Spec.RuntimeClassName = &class
	p.Spec.Containers[0].Command = nil
	return p
}

// unscheduledPod returns a pod that is never scheduled. It causes the same load on the API server as a mockPod.
func unscheduledPod(name string) *corev1.Pod {
	p := mockPod(name)
	p.Spec.SchedulerName = "nobody"
	return p
}

// parallel runs f for 0 to n-1, atOnce at a time, and returns the errors.
func parallel(n int, f func(i int) error) error {
	var wg sync.WaitGroup
	errs := make([]error, n)
	indexes := make(chan int)
	for range min(n, *atOnce) {
		wg.Go(func() {
			for i := range indexes {
				errs[i] = f(i)
			}
		})
	}
	for i := range n {
		indexes <- i
	}
	close(indexes)
	wg.Wait()
	return errors.Join(errs...)
}

func podName(i int) string { return fmt.Sprintf("p%04d", i) }

// create creates n pods, atOnce at a time.
func (tc *testCluster) create(ctx context.Context, ns string, n int,
	build func(name string) *corev1.Pod) ([]*corev1.Pod, error) {
	out := make([]*corev1.Pod, n)
	err := parallel(n, func(i int) (err error) {
		out[i], err = tc.kube.CoreV1().Pods(ns).Create(ctx, build(podName(i)), metav1.CreateOptions{})
		return err
	})
	return out, err
}

// directJob returns the job that nomad-kubelet would register for a pod like p, with another ID and in directNamespace.
// It is a job as users of Nomad run it: without the volumes of the pod, and without the runtime.
func (tc *testCluster) directJob(p *corev1.Pod, services []corev1.Service) (*api.Job, error) {
	p = p.DeepCopy()
	p.UID = uuid.NewUUID()
	p.Spec.Volumes, p.Spec.Containers[0].VolumeMounts = nil, nil
	in := translate.Inputs{Cluster: directCluster, Node: tc.profile, Services: services}
	in.Node.Namespace = directNamespace
	result, err := translate.Job(p, in)
	if err != nil {
		return nil, err
	}
	if len(result.Items) > 0 {
		return nil, fmt.Errorf("pod %s projects files, which direct jobs do not support", p.Name)
	}
	for _, t := range result.Job.TaskGroups[0].Tasks {
		t.LogConfig.Disabled = new(!*withLogs)
		delete(t.Config, "runtime")
	}
	return result.Job, nil
}

// services returns the Services that every pod gets environment variables for.
func (tc *testCluster) services(ctx context.Context) ([]corev1.Service, error) {
	s, err := tc.kube.CoreV1().Services(metav1.NamespaceDefault).Get(ctx, "kubernetes", metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	return []corev1.Service{*s}, nil
}

func (tc *testCluster) register(ctx context.Context, job *api.Job) error {
	_, _, err := tc.nomad.Jobs().RegisterOpts(job, &api.RegisterOptions{EnforceIndex: true},
		(&api.WriteOptions{Namespace: directNamespace}).WithContext(ctx))
	return err
}

// sameShape returns an error if the job of a pod differs from a direct job in more than their IDs and
// the log collection. Only then is the comparison fair.
func (tc *testCluster) sameShape(podJob, directJob string) error {
	shape := func(id, namespace string) (string, error) {
		j, _, err := tc.nomad.Jobs().Info(id, &api.QueryOptions{Namespace: namespace})
		if err != nil {
			return "", err
		}
		for _, t := range j.TaskGroups[0].Tasks {
			t.LogConfig.Disabled = nil
		}
		var buf bytes.Buffer
		enc := json.NewEncoder(&buf)
		enc.SetIndent("", " ")
		err = enc.Encode([]any{j.Type, j.Priority, j.NodePool, j.Datacenters, j.TaskGroups})
		text := strings.ReplaceAll(buf.String(), id, "ID")
		return strings.ReplaceAll(text, id[len(id)-36:], "UID"), err
	}
	a, err := shape(podJob, tc.profile.Namespace)
	if err != nil {
		return err
	}
	b, err := shape(directJob, directNamespace)
	if err != nil {
		return err
	}
	x, y := strings.Split(a, "\n"), strings.Split(b, "\n")
	for i := range x {
		if i >= len(y) || x[i] != y[i] {
			return fmt.Errorf("jobs %s and %s differ: %s", podJob, directJob, x[i])
		}
	}
	return nil
}

// removePods deletes all pods of the namespace, and waits until their jobs are purged.
func (tc *testCluster) removePods(ctx context.Context, ns string) error {
	if err := tc.kube.CoreV1().Pods(ns).DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{}); err != nil {
		return err
	}
	return poll(ctx, 3*time.Minute, func(ctx context.Context) error {
		pods, err := tc.kube.CoreV1().Pods(ns).List(ctx, metav1.ListOptions{Limit: 1})
		if err != nil || len(pods.Items) > 0 {
			return fmt.Errorf("not all pods are deleted (error: %v)", err)
		}
		jobs, _, err := tc.nomad.Jobs().PrefixList(translate.JobIDPrefix(tc.ClusterID()))
		if err != nil || len(jobs) > 0 {
			return fmt.Errorf("%d jobs are left (error: %v)", len(jobs), err)
		}
		return nil
	})
}

// removeDirect purges direct jobs after their allocations have ended.
func (tc *testCluster) removeDirect(ctx context.Context, ids []string) error {
	deregister := func(purge bool) error {
		return parallel(len(ids), func(i int) error {
			_, _, err := tc.nomad.Jobs().Deregister(ids[i], purge,
				(&api.WriteOptions{Namespace: directNamespace}).WithContext(ctx))
			return err
		})
	}
	if err := deregister(false); err != nil {
		return err
	}
	err := poll(ctx, 3*time.Minute, func(ctx context.Context) error {
		live, _, err := tc.nomad.Allocations().List((&api.QueryOptions{
			Namespace: directNamespace, Filter: `ClientStatus == "running" or ClientStatus == "pending"`,
		}).WithContext(ctx))
		if err != nil || len(live) > 0 {
			return fmt.Errorf("%d allocations are live (error: %v)", len(live), err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return deregister(true)
}
