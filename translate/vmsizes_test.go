package translate

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmboot"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumesize"
)

func TestLargestDisks(t *testing.T) {
	for size, want := range map[string]string{"1Pi": "<nil>", "1025Ti": "at most 1Pi", "99999999999P": "at most 1Pi"} {
		q := resource.MustParse(size)
		for field, change := range map[string]func(*corev1.PodSpec){
			"ephemeral-storage": func(s *corev1.PodSpec) {
				s.Containers[0].Resources.Limits = corev1.ResourceList{corev1.ResourceEphemeralStorage: q}
			},
			"sizeLimit": func(s *corev1.PodSpec) {
				s.Volumes = []corev1.Volume{{Name: "a", VolumeSource: corev1.VolumeSource{
					EmptyDir: &corev1.EmptyDirVolumeSource{SizeLimit: &q},
				}}}
				s.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "a", MountPath: "/a"}}
			},
		} {
			pod, in := readCase(t, "testdata/vm-kernel")
			change(&pod.Spec)
			_, err := Job(pod, in)
			if got := fmt.Sprint(err); !strings.Contains(got, want) || err != nil && !strings.Contains(got, field) {
				t.Errorf("%s %s: got %v, want %s", field, size, err, want)
			}
		}
		// A volume that exists is never refused.
		pod, in := readCase(t, "testdata/vm-root")
		in.Claims["root"].Volume.Capacity[corev1.ResourceStorage] = q
		if result, err := Job(pod, in); err != nil || result.Files.VM.Machine.Root.SizeMB != volumesize.Largest/mebi {
			t.Errorf("a volume of %s does not give the largest disk: %v", size, err)
		}
	}
}

// The client's own firmware needs no entry in hostAccess, and its path is not in the job, on which a saved memory relies.
func TestUEFIOfClient(t *testing.T) {
	pod, in := readCase(t, "testdata/vm-root")
	pod.Annotations[AnnotationVMFirmware], in.Node.HostAccess.ImagePaths = vmboot.UEFI, nil
	delete(pod.Annotations, AnnotationVMCDs)
	pod.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("32Mi")}
	if _, err := Job(pod, in); !strings.Contains(fmt.Sprint(err), "its own variables") ||
		!strings.Contains(fmt.Sprint(err), "too little for UEFI") {
		t.Errorf("got %v for other variables and too little memory", err)
	}
	delete(pod.Annotations, AnnotationVMFirmwareVars)
	pod.Spec.Containers[0].Resources.Requests[corev1.ResourceMemory] = resource.MustParse("1Gi")
	result, err := Job(pod, in)
	if err != nil {
		t.Fatal(err)
	}
	args := fmt.Sprint(result.Job.TaskGroups[0].Tasks[0].Config["args"])
	if want := "-drive if=pflash,unit=0,format=raw,readonly=on,file=local/uefi-code.fd " +
		"-drive if=pflash,unit=1,format=raw,file=local/state/uefi-vars.fd"; !strings.Contains(args, want) {
		t.Errorf("got the arguments %s, want %s", args, want)
	}
	const key = "${meta.nomad_kubelet_vm_uefi}"
	i := slices.IndexFunc(result.Job.Constraints, func(k *api.Constraint) bool { return k.LTarget == key })
	if i < 0 || !result.Files.VM.Machine.UEFI {
		t.Fatalf("the VM does not ask for the firmware: %+v", result.Files.VM.Machine)
	}
	filtered := &api.AllocationMetric{NodesEvaluated: 1, ConstraintFiltered: map[string]int{key + " = true": 1}}
	if got := UnplacedReason(filtered); !strings.Contains(got, "install the package ovmf") {
		t.Errorf("got the reason %q", got)
	}
}
