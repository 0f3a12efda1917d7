package e2e

import (
	"regexp"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// restricted gives a pod what the restricted level of Pod Security demands.
func restricted(p *corev1.Pod) {
	p.Spec.SecurityContext = &corev1.PodSecurityContext{
		RunAsNonRoot: new(true), SeccompProfile: &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeRuntimeDefault},
	}
	p.Spec.Containers[0].SecurityContext = &corev1.SecurityContext{
		AllowPrivilegeEscalation: new(false), Capabilities: &corev1.Capabilities{Drop: []corev1.Capability{"ALL"}},
	}
}

func definition(version string) option {
	return func(p *corev1.Pod) { p.Annotations[translate.AnnotationVMDefinition] = version }
}

func restrictedNamespace(t *testing.T) string {
	t.Helper()
	ns := namespace(t, kube)
	_, err := kube.CoreV1().Namespaces().Patch(t.Context(), ns, types.MergePatchType,
		[]byte(`{"metadata":{"labels":{"pod-security.kubernetes.io/enforce":"restricted"}}}`), metav1.PatchOptions{})
	must(t, err)
	return ns
}

// wantMachine checks that a guest has a UUID, a random source, and no way to sleep.
func wantMachine(t *testing.T, p *corev1.Pod) {
	t.Helper()
	got := inGuest(t, p, "cd /sys/class; cat dmi/id/product_uuid misc/hw_random/rng_current; head -c 9 /dev/hwrng | wc -c;"+
		"dmesg | grep -o 'supports S0.*'; ! (true >/sys/power/state)")
	if !regexp.MustCompile(`^[0-9a-f-]{14}8[0-9a-f-]{21}\nvirtio_rng.0\n9\nsupports S0 S5\)$`).MatchString(got) {
		t.Errorf("got %q, want a UUID, random bytes from virtio, and only the states S0 and S5", got)
	}
}

// A VM that is deleted before its guest listens to the power button boots, and then shuts down.
//
//test:lane e2e-heavy
func TestVirtualMachineStopsWhileBooting(t *testing.T) {
	t.Parallel()
	p := vmPod("early")
	p.Spec.Containers[0].ReadinessProbe = nil
	p = await(t, kube, create(t, kube, namespace(t, kube), p), time.Minute, "running", phase(corev1.PodRunning))
	if strings.Contains(logs(t, kube, p, &corev1.PodLogOptions{}), "demo-vm is up") {
		t.Skip("the guest has booted before its pod was reported as running")
	}
	shutDownVM(t, p)
}
