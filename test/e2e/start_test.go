package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"
	watchtools "k8s.io/client-go/tools/watch"
)

// awaitWithoutStart sees each status of a pod since its creation, until one is the last. In none may a container count
// as started.
func awaitWithoutStart(t *testing.T, created *corev1.Pod, last func(*corev1.Pod) bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patient(runtimeLimit))
	defer cancel()
	each := &cache.ListWatch{WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
		o.FieldSelector = "metadata.name=" + created.Name
		return kube.CoreV1().Pods(created.Namespace).Watch(ctx, o)
	}}
	started := func(s corev1.ContainerStatus) bool {
		return s.State.Running != nil || s.Ready || s.Started != nil && *s.Started
	}
	initialized := func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodInitialized && c.Status == corev1.ConditionTrue && len(created.Spec.InitContainers) > 0
	}
	_, err := watchtools.Until(ctx, created.ResourceVersion, each, func(e watch.Event) (bool, error) {
		p := e.Object.(*corev1.Pod)
		if ready(p) || slices.ContainsFunc(containerStatuses(p), started) || slices.ContainsFunc(p.Status.Conditions, initialized) {
			return false, fmt.Errorf("a container counts as started: %s", describe(p))
		}
		return last(p), nil
	})
	must(t, err)
}

// missingSidecar tests that the container after a sidecar that cannot start stays waiting.
func missingSidecar(t *testing.T, ns string, p *corev1.Pod) {
	side := sidecarContainer("side", "")
	side.Command = []string{"missing"}
	p.Name, p.Spec.InitContainers, p.Spec.Containers = "missing-sidecar", []corev1.Container{side}, []corev1.Container{container("c", idle)}
	p = create(t, kube, ns, p)
	awaitWithoutStart(t, p, func(p *corev1.Pod) bool {
		w := status(p, "side").State.Waiting
		return w != nil && w.Reason == "CrashLoopBackOff"
	})
	remove(t, kube, p, nil)
}

// A shell that misses its command never counts as started, also if it takes long to find that out.
//
//test:lane e2e-pods test-vm-pods
func TestMisspeltInShell(t *testing.T) {
	t.Parallel()
	for name, slow := range map[string]option{"own kernel": ownKernel, "CPU limit": resources(nil, amounts("10m", "64Mi"))} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := create(t, kube, namespace(t, kube), pod("p", "ngnix", slow, restart(corev1.RestartPolicyAlways)))
			awaitWithoutStart(t, p, func(p *corev1.Pod) bool {
				s := status(p, "c")
				return s.RestartCount >= 1 && s.State.Waiting != nil && s.State.Waiting.Reason == "CrashLoopBackOff"
			})
		})
	}
}

// kubectl reaches a container whose status is "waiting", because its postStart hook still runs.
func TestReachDuringPostStart(t *testing.T) {
	t.Parallel()
	p := create(t, kube, namespace(t, kube), pod("p", "echo begun; "+idle, func(p *corev1.Pod) {
		p.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PostStart: execHook("until [ -e /tmp/go ]; do sleep 0.1; done")}
	}))
	eventually(t, time.Minute, "the log has its line", func() error {
		log, err := kube.CoreV1().Pods(p.Namespace).GetLogs(p.Name, &corev1.PodLogOptions{}).DoRaw(t.Context())
		if !strings.Contains(string(log), "begun") {
			return fmt.Errorf("got the log %q (error: %v)", log, err)
		}
		return nil
	})
	await(t, kube, p, time.Minute, "waiting", func(p *corev1.Pod) bool { return status(p, "c").State.Waiting != nil })
	kubectl(t, "-n", p.Namespace, "exec", p.Name, "--", "touch", "/tmp/go")
	await(t, kube, p, time.Minute, "ready", ready)
}
