package translate

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/clientegress"
)

func TestWhosePoliciesHoldForTheClient(t *testing.T) {
	for _, c := range []struct {
		runtime                Runtime
		policies, exempt, want bool
	}{
		{Runtime{Driver: DriverDocker, Sandbox: true}, true, false, true},
		{Runtime{Driver: DriverQemu}, true, false, true},
		{Runtime{Driver: DriverDocker}, true, false, false},
		{Runtime{Driver: DriverDocker, Sandbox: true}, true, true, false},
		{Runtime{Driver: DriverQemu}, false, false, false},
	} {
		in := testInputs()
		in.Node.Network, in.Node.Runtimes = NetworkNetbridge, map[string]Runtime{"class": c.runtime}
		in.Node.NetworkPolicies, in.Node.PoliciesExemptClient = c.policies, c.exempt
		in.Node.HostAccess.ImagePaths = []string{"/images"}
		result, err := Job(podWith(func(p *corev1.Pod, container *corev1.Container) {
			if p.Spec.RuntimeClassName = new("class"); c.runtime.Driver == DriverQemu {
				container.Image = "/images/disk.img"
			}
		}), in)
		if err != nil || clientegress.Applies(result.Job) != c.want {
			t.Errorf("%+v: got the opposite, or the error %v", c, err)
		}
	}
}

// Nomad must start the task again after a sleeper has waited for the policies, also in the first layout.
func TestOnlyContainerCanWaitForPolicies(t *testing.T) {
	for _, policies := range []bool{false, true} {
		in := testInputs()
		in.Layout, in.Node.Network, in.Node.NetworkPolicies = LayoutVersion, NetworkNetbridge, policies
		result, err := Job(podWith(func(p *corev1.Pod, _ *corev1.Container) { p.Spec.RestartPolicy = corev1.RestartPolicyNever }), in)
		if err != nil {
			t.Fatal(err)
		}
		if n := *result.Job.TaskGroups[0].Tasks[0].RestartPolicy.Attempts; (n > 0) != policies {
			t.Errorf("with policies %t: got %d restarts", policies, n)
		}
	}
}
