package reservation

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/annotations"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// writer returns a pod with one claim. Its traits are words: sandbox, reads, and separate.
func writer(name, traits string, m mount) (Holder, *corev1.Pod) {
	h, pod := holder(name, false, m), &corev1.Pod{}
	pod.UID, pod.Annotations = h.UID, map[string]string{annotations.SeparateFiles: "other"}
	pod.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{
		PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: h.Uses[0].Claim},
	}}}
	pod.Spec.Containers = []corev1.Container{
		{VolumeMounts: []corev1.VolumeMount{{Name: "v", ReadOnly: strings.Contains(traits, "reads")}}},
	}
	if strings.Contains(traits, "separate") {
		pod.Annotations[annotations.SeparateFiles] = "other,v"
	}
	return h.WithWrites(pod, strings.Contains(traits, "sandbox")), pod
}

func TestOwnKernelIsTheOnlyWriter(t *testing.T) {
	for pair, waits := range map[[2]string]bool{
		{"sandbox", "sandbox"}: true, {"sandbox", "runc"}: true, {"runc", "runc"}: false,
		{"sandbox reads", "runc"}: false, {"sandbox", "runc reads"}: false,
		{"sandbox separate", "sandbox"}: false, {"sandbox", "runc separate"}: false,
	} {
		for _, m := range []mount{{translate.CSIDriverHostVolume, "data", rwo, false}, {"d.example", "data", rwx, false}} {
			for i := range pair {
				first, _ := writer("first", pair[i], m)
				second, _ := writer("second", pair[1-i], m)
				first.Client = "one"
				if m.mode == rwx {
					second.Client = "two"
				}
				if v := loaded(first).Reserve(second); v.Wait != waits || waits && v.Rule != RuleOneKernel {
					t.Errorf("%s after %s, %s: got %+v", pair[1-i], pair[i], m.mode, v)
				}
			}
		}
	}
}

// A debug container makes a writer of a reader, if the claim has room for that.
func TestReaderBeginsToWrite(t *testing.T) {
	m := mount{translate.CSIDriverHostVolume, "data", rwo, false}
	sandbox, _ := writer("sandbox", "sandbox", m)
	reader, pod := writer("reader", "reads", m)
	pod.Spec.EphemeralContainers = make([]corev1.EphemeralContainer, 1)
	pod.Spec.EphemeralContainers[0].VolumeMounts = []corev1.VolumeMount{{Name: "v"}}
	l := loaded(sandbox, reader)
	if v, changed := l.SetWrites(pod, false); !v.Wait || changed {
		t.Errorf("beside a sandbox: got %+v", v)
	}
	l.Cancel(sandbox.UID)
	if v, changed := l.SetWrites(pod, false); v.Wait || !changed {
		t.Errorf("alone: got %+v", v)
	}
	if !l.Reserve(sandbox).Wait {
		t.Error("a sandbox joins the debug container")
	}
	pod.Status.EphemeralContainerStatuses = []corev1.ContainerStatus{
		{State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{}}},
	}
	if l.SetWrites(pod, false); l.Reserve(sandbox).Wait {
		t.Error("a sandbox waits for a debug container that has ended")
	}
}
