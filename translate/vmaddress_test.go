package translate

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmaddress"
)

func TestKeptAddressSaysWhatIsMissing(t *testing.T) {
	for want, change := range map[string]func(*corev1.Pod, *NodeProfile){
		`">= 7"`:                         func(*corev1.Pod, *NodeProfile) {}, // accepted, but only for a current agent
		"is invalid: use new or keep":    func(p *corev1.Pod, _ *NodeProfile) { p.Annotations[vmaddress.Key] = "10.77.0.2" },
		"kept with the root volume":      func(p *corev1.Pod, _ *NodeProfile) { delete(p.Annotations, AnnotationVMRootVolume) },
		"requires the pod network":       func(_ *corev1.Pod, n *NodeProfile) { n.Network = NetworkBridge },
		"remove spec.hostNetwork":        func(p *corev1.Pod, _ *NodeProfile) { p.Spec.HostNetwork = true },
		"network tap: remove annotation": func(p *corev1.Pod, _ *NodeProfile) { p.Annotations[AnnotationVMNetwork] = "user" },
		"network tap: set":               func(_ *corev1.Pod, n *NodeProfile) { clear(n.Runtimes["nomad-vm"].Config) },
		"hostPort: does not reach": func(p *corev1.Pod, _ *NodeProfile) {
			p.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 22, HostPort: 22}}
		},
	} {
		pod, in := readCase(t, "testdata/vm-definitions/base")
		pod.Annotations[vmaddress.Key], in.Node.Network = vmaddress.Keep, NetworkNetbridge
		in.Node.Runtimes["nomad-vm"] = Runtime{Driver: DriverQemu, Config: map[string]any{ConfigNetwork: VMNetworkTap}}
		change(pod, &in.Node)
		result, err := Job(pod, in)
		got := fmt.Sprint(err)
		if err == nil {
			for _, k := range result.Job.Constraints {
				got += fmt.Sprintf(" %q", k.RTarget)
			}
		}
		if !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
