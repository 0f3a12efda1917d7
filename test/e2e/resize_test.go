//test:lane test-docker
package e2e

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podsize"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// printLimits prints a container's CPU quota and memory limit in MiB, with both versions of cgroups.
const printLimits = `cd /sys/fs/cgroup; echo $(cat cpu.max cpu/cpu.cfs_quota_us 2>/dev/null | cut -d' ' -f1) ` +
	`$(($(cat memory.max memory/memory.limit_in_bytes 2>/dev/null) >> 20))`

// resize changes container c, and waits for the reason of a condition, or with "" for the new size.
func resize(
	t *testing.T, k kubernetes.Interface, p *corev1.Pod, requests, limits corev1.ResourceList, reason string,
) *corev1.Pod {
	t.Helper()
	patch := fmt.Sprintf(`{"spec": {"containers": [{"name": "c", "resources": %s}]}}`,
		toJSON(t, corev1.ResourceRequirements{Requests: requests, Limits: limits}))
	p, err := k.CoreV1().Pods(p.Namespace).Patch(t.Context(), p.Name, types.StrategicMergePatchType, []byte(patch),
		metav1.PatchOptions{}, "resize")
	must(t, err)
	return awaitResize(t, k, p, reason)
}

func awaitResize(t *testing.T, k kubernetes.Interface, was *corev1.Pod, reason string) *corev1.Pod {
	t.Helper()
	return await(t, k, was, time.Minute, "resized "+reason, func(p *corev1.Pod) bool {
		if p.Status.ObservedGeneration < was.Generation {
			return false
		}
		for _, c := range p.Status.Conditions {
			if c.Type == corev1.PodResizePending || c.Type == corev1.PodResizeInProgress {
				return reason != "" && c.Reason == reason
			}
		}
		s, want := status(p, "c"), p.Spec.Containers[0].Resources
		return reason == "" && ready(p) && equality.Semantic.DeepEqual(s.Resources, &want) &&
			equality.Semantic.DeepEqual(s.AllocatedResources, want.Requests)
	})
}

func wantLimits(t *testing.T, p *corev1.Pod, want string, restarts int32) {
	t.Helper()
	got, stderr, _ := execIn(t, p, "c", nil, "sh", "-c", printLimits)
	if got != want+"\n" || status(p, "c").RestartCount != restarts {
		t.Fatalf("got the limits %q (%s), want %q after %d restarts: %s", got, stderr, want, restarts, describe(p))
	}
}

func TestResize(t *testing.T) {
	t.Parallel()
	p := pod("resize", obedient, restart(corev1.RestartPolicyAlways),
		resources(amounts("20m", "40Mi"), amounts("1", "64Mi")))
	p = await(t, kube, create(t, kube, namespace(t, kube), p), time.Minute, "ready", ready)
	wantLimits(t, p, "100000 64", 0)
	p = resize(t, kube, p, amounts("30m", "40Mi"), amounts("1500m", "128Mi"), "")
	wantLimits(t, p, "150000 128", 0)
	awaitPodLimits(t, p, 1500, 128)
	awaitEvent(t, kube, p, "ResizeCompleted")

	// A limit does not drop below the usage, and nothing else changes meanwhile.
	kubectl(t, "-n", p.Namespace, "exec", p.Name, "--", "dd", "if=/dev/zero", "of=/dev/shm/ballast", "bs=1M", "count=60")
	p = resize(t, kube, p, nil, amounts("800m", "56Mi"), corev1.PodReasonError)
	wantLimits(t, p, "150000 128", 0)
	if got := status(p, "c").Resources.Limits.Memory(); got.String() != "128Mi" {
		t.Errorf("the status has the limit %s", got)
	}
	kubectl(t, "-n", p.Namespace, "exec", p.Name, "--", "rm", "/dev/shm/ballast")
	wantLimits(t, awaitResize(t, kube, p, ""), "80000 56", 0)
	awaitPodLimits(t, p, 800, 56)

	// A restart gets the last size that was possible.
	p = resize(t, kube, p, amounts("30m", "100Ti"), amounts("1", "100Ti"), corev1.PodReasonInfeasible)
	execIn(t, p, "c", nil, "kill", "1")
	p = await(t, kube, p, time.Minute, "restarted", func(p *corev1.Pod) bool { return restarted(1)(p) && ready(p) })
	wantLimits(t, p, "80000 56", 1)

	eventually(t, 20*time.Second, "the job for the growth runs", func() error {
		all, _, err := nomad.Jobs().Allocations(growthJobID(cluster, p), false, nil)
		if len(all) != 1 || all[0].ClientStatus != api.AllocClientStatusRunning {
			return errors.Join(err, errors.New(toJSON(t, all)))
		}
		return nil
	})
	remove(t, kube, p, nil)
	awaitNoJob(t, nomad, growthJobID(cluster, p), time.Minute)
}

func growthJobID(c *devcluster.Cluster, p *corev1.Pod) string {
	return strings.Replace(jobID(c, p), "k8s-", "k8sx-", 1) + "-" + podsize.GrowthName
}

func TestResizePolicy(t *testing.T) {
	t.Parallel()
	ns, first := namespace(t, kube), resources(amounts("20m", "40Mi"), amounts("1", "64Mi"))
	p := pod("policy", obedient, restart(corev1.RestartPolicyOnFailure), first)
	p.Spec.Containers[0].ResizePolicy = []corev1.ContainerResizePolicy{
		{ResourceName: corev1.ResourceMemory, RestartPolicy: corev1.RestartContainer},
	}
	p = await(t, kube, create(t, kube, ns, p), time.Minute, "ready", ready)
	p = resize(t, kube, p, nil, amounts("2", "64Mi"), "")
	wantLimits(t, p, "200000 64", 0)
	p = resize(t, kube, p, nil, amounts("2", "96Mi"), "")
	wantLimits(t, p, "200000 96", 1)
	awaitPodLimits(t, p, 2000, 96)
	p = resize(t, kube, p, nil, amounts("1", "48Mi"), "")
	awaitPodLimits(t, p, 1000, 48)

	p = await(t, kube, create(t, kube, ns, pod("fixed", "", mock, first)), time.Minute, "ready", ready)
	p = resize(t, kube, p, nil, amounts("2", "64Mi"), corev1.PodReasonInfeasible)
	awaitEventWith(t, kube, p, "ResizeInfeasible", "cannot be resized in place")
}

// testGrowth checks Nomad's books of a client that another job fills.
func (h *testCluster) testGrowth(t *testing.T, ns string) {
	memory := func(mb int) corev1.ResourceList { return amounts("20m", fmt.Sprint(mb, "Mi")) }
	p := pod("grows", obedient, restart(corev1.RestartPolicyAlways), resources(memory(100), nil))
	p = await(t, h.kube, create(t, h.kube, ns, p), time.Minute, "ready", ready)
	own, _, err := h.nomad.Allocations().Info(translate.AllocID(&p.Status), nil)
	must(t, err)
	node, _, err := h.nomad.Nodes().Info(own.NodeID, nil)
	must(t, err)
	reserved := func(inJobID string) (mb int) {
		all, _, err := h.nomad.Nodes().Allocations(node.ID, &api.QueryOptions{Namespace: api.AllNamespacesNamespace})
		must(t, err)
		for _, a := range all {
			if strings.Contains(a.JobID, inJobID) && !a.ServerTerminalStatus() && !a.ClientTerminalStatus() {
				mb += *a.Resources.MemoryMB
			}
		}
		return mb
	}
	books := func(want int) {
		t.Helper()
		eventually(t, 30*time.Second, fmt.Sprint("Nomad reserves ", want), func() error {
			if got := reserved(string(p.UID)); got != want {
				return fmt.Errorf("it reserves %d", got)
			}
			return nil
		})
	}
	free := int(node.NodeResources.Memory.MemoryMB) - int(node.ReservedResources.Memory.MemoryMB) - reserved("")
	task := api.NewTask("t", "mock_driver").SetConfig("run_for", "1h").
		Require(&api.Resources{CPU: new(20), MemoryMB: new(free - 1000)})
	filler := api.NewBatchJob("filler", "filler", "", 50).AddTaskGroup(api.NewTaskGroup("g", 1).AddTask(task))
	_, _, err = h.nomad.Jobs().Register(filler, nil)
	must(t, err)

	// There is no room for both amounts of growth at once.
	for _, mb := range []int{700, 1000} {
		p = resize(t, h.kube, p, memory(mb), nil, "")
		books(mb)
	}
	p = resize(t, h.kube, p, memory(1800), nil, corev1.PodReasonDeferred)
	h.kill(t, devcluster.NomadKubelet)
	h.start(t, devcluster.NomadKubelet)
	// A smaller size lets a waiting pod in. This also shows that the new leader works.
	other := create(t, h.kube, ns, pod("shrinks", obedient, resources(memory(2000), nil)))
	other = await(t, h.kube, other, time.Minute, "unplaced", unplaced)
	resize(t, h.kube, other, memory(50), nil, "")
	h.awaitWithdrawal(t, other, "Resized")
	p = awaitResize(t, h.kube, p, corev1.PodReasonDeferred)
	if got := status(p, "c").AllocatedResources; got.Memory().String() != "1000Mi" || reserved(string(p.UID)) != 1000 {
		t.Errorf("a deferred resize has left %v, and %d in Nomad", got, reserved(string(p.UID)))
	}

	_, _, err = h.nomad.Jobs().Deregister("filler", true, nil)
	must(t, err)
	p = awaitResize(t, h.kube, p, "")
	books(1800)
	for _, mb := range []int{300, 50, 300} {
		p = resize(t, h.kube, p, memory(mb), nil, "")
		books(max(mb, 100))
	}
	if status(p, "c").RestartCount != 0 {
		t.Errorf("the container has restarted: %s", describe(p))
	}
	remove(t, h.kube, other, nil)
	remove(t, h.kube, p, nil)
	books(0)
}

// Two containers share a limit that each of them could use alone.
func TestPodLevelResources(t *testing.T) {
	t.Parallel()
	p := pod("shared", obedient)
	p.Spec.Containers = append(p.Spec.Containers, container("other", obedient))
	for i := range p.Spec.Containers {
		p.Spec.Containers[i].Resources = corev1.ResourceRequirements{}
	}
	p.Spec.Resources = &corev1.ResourceRequirements{Requests: amounts("50m", "70Mi"), Limits: amounts("1500m", "100Mi")}
	p.Spec.Containers[0].Env = []corev1.EnvVar{{Name: "LIMIT", ValueFrom: &corev1.EnvVarSource{
		ResourceFieldRef: &corev1.ResourceFieldSelector{Resource: "limits.memory", Divisor: resource.MustParse("1Mi")},
	}}}
	p = await(t, kube, create(t, kube, namespace(t, kube), p), time.Minute, "ready", ready)
	wantLimits(t, p, "150000 100", 0)
	alloc, _, err := nomad.Allocations().Info(translate.AllocID(&p.Status), nil)
	must(t, err)
	if got, _, _ := execIn(t, p, "c", nil, "sh", "-c", "echo $LIMIT"); got != "100\n" || *alloc.Resources.MemoryMB != 70 {
		t.Errorf("the variable is %q, and Nomad reserves %d MiB", got, *alloc.Resources.MemoryMB)
	}
	awaitPodLimits(t, p, 1500, 100)
	buffer := []string{"dd", "if=/dev/zero", "of=/dev/null", "bs=60M", "count=1"}
	if _, stderr, code := execIn(t, p, "c", nil, buffer...); code != 0 {
		t.Fatalf("60 MiB do not fit: %s", stderr)
	}
	execIn(t, p, "other", nil, "dd", "if=/dev/zero", "of=/dev/shm/ballast", "bs=1M", "count=60")
	if _, _, code := execIn(t, p, "c", nil, buffer...); code != 137 {
		t.Errorf("got exit code %d with 120 MiB in the pod, want a kill", code)
	}
	remove(t, kube, p, nil)
	awaitNoPodCgroup(t, p)
}

// awaitWithdrawal checks that a pod's status has had the withdrawal of its job since that version, and loses it again.
func (h *testCluster) awaitWithdrawal(t *testing.T, since *corev1.Pod, reason string) {
	t.Helper()
	w, err := h.kube.CoreV1().Pods(since.Namespace).Watch(t.Context(), metav1.ListOptions{
		FieldSelector: "metadata.name=" + since.Name, ResourceVersion: since.ResourceVersion, TimeoutSeconds: new(int64(60)),
	})
	must(t, err)
	defer w.Stop()
	recorded := false
	for e := range w.ResultChan() {
		if p, ok := e.Object.(*corev1.Pod); ok {
			c := conditionOf(p, "nomad-kubelet.io/Withdrawn")
			if recorded = recorded || c.Reason == reason; recorded && c.Reason == "" {
				return
			}
		}
	}
	t.Errorf("pod %s has had a withdrawal with the reason %s: %t; want it to come and go", since.Name, reason, recorded)
}
