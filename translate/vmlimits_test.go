package translate

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlimits"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// The limits are in the files, so they also reach a VM whose job exists.
func TestVMLimitsWithoutNewJob(t *testing.T) {
	pod, in := readCase(t, "testdata/vm-kernel")
	in.Node.MHzPerCore, in.Node.ProcessLimit = 2500, 500
	pod.Spec.Containers[0].Resources = corev1.ResourceRequirements{
		Requests: corev1.ResourceList{"cpu": resource.MustParse("100m"), "memory": resource.MustParse("1Gi")},
		Limits:   corev1.ResourceList{"cpu": resource.MustParse("1500m")},
	}
	result, err := Upkeep(pod, in)
	if err != nil {
		t.Fatal(err)
	}
	want := vmlimits.Limits{Processes: 500, Resources: runtimespec.Resources{
		CPULimit: 1500, CPUShares: 250, Class: runtimespec.Burstable, MemoryRequest: 1 << 30,
	}}
	if got := result.Files.VM.Limits; got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// The task's memory limit has room for page tables, for each CPU, and for the translated code of an emulated VM.
func TestVMOverheadGrows(t *testing.T) {
	for accelerator, code := range map[string]int64{AcceleratorKVM: 0, AcceleratorTCG: 1024} {
		for guest, cpus := range map[int64]int64{vmLeastMB: 1, 1 << 10: 255, 1 << 16: 8, vmMostMB: 1} {
			pod, in := readCase(t, "testdata/vm-kernel")
			in.Node.Runtimes["nomad-vm"] = Runtime{Driver: DriverQemu, Config: map[string]any{"accelerator": accelerator}}
			pod.Spec.Containers[0].Resources = corev1.ResourceRequirements{Requests: corev1.ResourceList{
				"cpu":    *resource.NewQuantity(cpus, resource.DecimalSI),
				"memory": *resource.NewQuantity(guest*mebi, resource.BinarySI),
			}}
			delete(pod.Annotations, AnnotationVMCPUTopology)
			result, err := Job(pod, in)
			if err != nil {
				t.Fatal(err)
			}
			room := int64(*result.Job.TaskGroups[0].Tasks[0].Resources.MemoryMaxMB) - guest
			if least := vmOverheadMB + code + 3*guest/512 + 4*cpus; room < least || room > 3*least {
				t.Errorf("%s, %d MiB, %d CPUs: got %d MiB for qemu, which needs %d", accelerator, guest, cpus, room, least)
			}
		}
	}
}
