package admission

import (
	"fmt"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
)

func TestSandboxedVMOfThirdMachineHasKVM(t *testing.T) {
	pod, in, _ := running(t, "vm")
	pod.Annotations, pod.Spec.NodeSelector = nil, map[string]string{nodelabels.Sandbox: "true"}
	in.Node.SandboxAcceptsVMs, in.Node.Agent, in.Node.VMDefinition = true, agentversion.Current, vmdefinition.Third
	result, err := Admit(pod, in)
	must(t, err)
	_, rest, _ := strings.Cut(fmt.Sprint(result.Job.TaskGroups[0].Tasks[0].Config["args"]), ",accel=")
	if got, _, _ := strings.Cut(rest, " "); got != "kvm" {
		t.Errorf("qemu gets accel=%s", got)
	}
}

// Nesting and the PMU expose more of the client's kernel. The author of a pod that must be a sandbox is not trusted.
func TestSandboxedVMCannotChooseNestingOrPMU(t *testing.T) {
	for features, allowed := range map[string]bool{"hyperv": true, "hyperv, nested": false, "pmu": false} {
		pod, in, _ := running(t, "vm")
		pod.Annotations = map[string]string{prefix + "vm-cpu-features": features}
		pod.Spec.NodeSelector, in.Node.SandboxAcceptsVMs = map[string]string{nodelabels.Sandbox: "true"}, true
		if _, err := Admit(pod, in); (err == nil) != allowed {
			t.Errorf("%s: got error %v", features, err)
		}
	}
}
