package e2e

import (
	"fmt"
	"runtime"
	"strconv"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

// A kernel that stands still is replaced. Until then, requests for statistics leave no process.
//
//test:lane test-vm-pods
func TestKernelHangs(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	createClaim(t, ns, newClaim("data", "1Mi"))
	for name, p := range map[string]*corev1.Pod{"own": journalPod("own"), "sandbox": journalPod("sandbox", sandboxed)} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p = awaitJournal(t, create(t, kube, ns, p), 1)
			keeper := strconv.Itoa(keeperOf(t, p).PID())
			onClientMachine(t, `pkill -STOP -P $1 -f '^runsc-sandbox|qemu-system'`, keeper)
			for range 3 {
				kubectl(t, "get", "--raw", fmt.Sprintf("/api/v1/nodes/%s/proxy/stats/summary", p.Spec.NodeName))
			}
			if calls := onClientMachine(t, `pgrep -aP $1 -f 'runsc.* events' || true`, keeper); calls != "" {
				t.Errorf("these calls wait for gVisor: %s", calls)
			}
			awaitJournal(t, p, 2)
			awaitEventWith(t, kube, p, "SandboxChanged", "The pod's kernel has ended")
		})
	}
}

// With the smallest CPU limit, an emulated VM starts no program within a minute.
//
//test:lane test-vm-pods
func TestKernelStartsTooSlowly(t *testing.T) {
	t.Parallel()
	p := pod("p", idle, ownKernel, resources(nil, corev1.ResourceList{
		corev1.ResourceCPU: resource.MustParse("1m"), corev1.ResourceMemory: resource.MustParse("64Mi"),
	}))
	p = create(t, kube, namespace(t, kube), p)
	awaitWithoutStart(t, p, phase(corev1.PodFailed))
	awaitEventWith(t, kube, p, "Failed", "resources.limits.cpu")
}

// A pod without requests has the smallest CPU weight. Beside busy pods, its kernel still restarts a container in time.
//
//test:lane test-vm-pods
func TestKernelRestartsBesideBusyPods(t *testing.T) {
	ns := namespace(t, kube)
	spin := fmt.Sprintf("for i in $(seq %d); do while :; do :; done & done; %s", 2*runtime.NumCPU(), idle)
	busy := pod("busy", `until [ -e /tmp/go ]; do sleep 1; done; `+spin, sandboxed, resources(amounts("500m", "64Mi"), nil))
	busy = await(t, kube, create(t, kube, ns, busy), kernelStart, "ready", ready)
	p := pod("p", `echo >>/dev/shm/starts; [ $(wc -l </dev/shm/starts) -gt 3 ] || exit 1; `+idle, ownKernel)
	p.Spec.RestartPolicy = corev1.RestartPolicyAlways
	p = await(t, kube, create(t, kube, ns, p), kernelStart, "in its last back-off", func(p *corev1.Pod) bool {
		return restarted(2)(p) && status(p, "c").State.Running == nil
	})
	kernel := keeperOf(t, p)
	shellIn(t, busy, "touch /tmp/go")
	await(t, kube, p, kernelStart, "ready", func(p *corev1.Pod) bool { return restarted(3)(p) && ready(p) || kernel.Ended() })
	if kernel.Ended() {
		t.Fatalf("the pod has lost its kernel: %s", kernel.Cause())
	}
}
