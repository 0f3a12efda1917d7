package translate

import (
	"context"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	"github.com/zclconf/go-cty/cty"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
)

// emulateCPU starts a stopped qemu with the machine and the CPU of a job, and runs one command of QMP.
func emulateCPU(t *testing.T, job *api.Job, model, command string) (string, error) {
	t.Helper()
	program, err := exec.LookPath("qemu-system-x86_64")
	if err != nil {
		t.Skip(err)
	}
	meta := map[string]cty.Value{AcceleratorMeta: cty.StringVal(AcceleratorTCG), vmdefinition.CPUMeta: cty.StringVal(model)}
	args, all := []string{"-display", "none", "-S", "-nodefaults", "-qmp", "stdio"}, job.TaskGroups[0].Tasks[0].Config["args"].([]string)
	for i := range len(all) - 1 {
		if option := onClient(t, all[i], "7.2.22", meta); slices.Contains([]string{"-machine", "-cpu", "-global"}, option) {
			args = append(args, option, onClient(t, all[i+1], "7.2.22", meta))
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	qemu := exec.CommandContext(ctx, program, args...)
	qemu.Stdin = strings.NewReader(`{"execute":"qmp_capabilities"}` + command + `{"execute":"quit"}`)
	out, err := qemu.CombinedOutput()
	return string(out), err
}

func jobWithCPUFeatures(t *testing.T, features string) *api.Job {
	t.Helper()
	pod, in := readCase(t, "testdata/vm-url")
	pod.Annotations[annotationVMCPUFeatures] = features
	in.Node.Agent, in.Node.VMDefinition = agentversion.Current, vmdefinition.Third
	result, err := Job(pod, in)
	if err != nil {
		t.Fatal(err)
	}
	return result.Job
}

// A job with the flags for Hyper-V starts with emulation, and has them with KVM.
func TestHyperVOnClientWithoutKVM(t *testing.T) {
	if out, err := emulateCPU(t, jobWithCPUFeatures(t, "pmu"), "max", ""); err != nil {
		t.Fatalf("without the flags: %v: %s", err, out)
	}
	job := jobWithCPUFeatures(t, "hyperv")
	line := strings.Join(job.TaskGroups[0].Tasks[0].Config["args"].([]string), " ")
	withKVM := onClient(t, line, "7.2.22", map[string]cty.Value{AcceleratorMeta: cty.StringVal(AcceleratorKVM)})
	if !strings.Contains(withKVM, "-global x86_64-cpu.hv-time=on") {
		t.Errorf("with KVM: got %s", withKVM)
	}
	if out, err := emulateCPU(t, job, "max", ""); err != nil {
		t.Errorf("the job fits a client without KVM, where qemu ends with %v: %s", err, out)
	}
}

// docs/vms/overview.md names this setting. A VM in place of a sandbox gets it, too.
func TestThirdMachineWithAcceleratorOfClass(t *testing.T) {
	for _, accelerator := range []string{AcceleratorKVM, AcceleratorTCG} {
		pod, in := readCase(t, "testdata/vm-url")
		in.Node.Agent, in.Node.VMDefinition = agentversion.Current, vmdefinition.Third
		in.Node.Runtimes["nomad-vm"] = Runtime{Driver: DriverQemu, Config: map[string]any{"accelerator": accelerator}}
		config := mustTask(t, pod, in).Config
		for _, arg := range config["args"].([]string) {
			if _, got, ok := strings.Cut(arg, ",accel="); ok && got != accelerator {
				t.Errorf("with the accelerator %s, qemu gets -machine %s", accelerator, arg)
			}
		}
		if got := config["accelerator"]; got != AcceleratorTCG {
			t.Errorf("the driver gets the accelerator %v, so Nomad before 1.11.1 forces the CPU model host", got)
		}
	}
}

// docs/vms/suspend.md recommends a named model. Intel's have neither vmx nor svm, and with KVM, qemu takes svm from AMD's.
func TestNestedWithNamedModel(t *testing.T) {
	const get = `{"execute":"qom-get","arguments":{"path":"/machine/unattached/device[0]","property":"svm"}}`
	for _, model := range []string{"max", "Nehalem"} { // emulation has only svm, for any vendor
		out, err := emulateCPU(t, jobWithCPUFeatures(t, "nested"), model, get)
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		if !strings.Contains(out, `{"return": true}`) {
			t.Errorf("the pod asks for nested virtualization, but the model %s lacks it", model)
		}
	}
}
