package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// The files of a pod, and the directories that the runtime creates among them, are on a file system of the pod.
func TestFilesOfAPodAreBounded(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	withFiles := func(p *corev1.Pod) {
		p.Spec.Volumes = []corev1.Volume{{Name: "v"}}
		p.Spec.Volumes[0].DownwardAPI = &corev1.DownwardAPIVolumeSource{Items: []corev1.DownwardAPIVolumeFile{
			{Path: "name", FieldRef: &corev1.ObjectFieldSelector{FieldPath: "metadata.name"}},
		}}
		p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/v"}}
	}
	// translate cannot count the directories of a subPathExpr.
	greedy := create(t, kube, ns, pod("greedy", obedient, withFiles, func(p *corev1.Pod) {
		c := &p.Spec.Containers[0]
		c.Env = []corev1.EnvVar{{Name: "DEEP", Value: strings.Repeat("d/", 199) + "d"}}
		for i := range 50 {
			c.VolumeMounts = append(c.VolumeMounts,
				corev1.VolumeMount{Name: "v", MountPath: fmt.Sprint("/", i), SubPathExpr: fmt.Sprint(i, "/$(DEEP)")})
		}
	}))
	greedy = await(t, kube, greedy, 2*time.Minute, "out of inodes", func(p *corev1.Pod) bool {
		return strings.Contains(toJSON(t, p.Status), "no space left on device")
	})
	p := await(t, kube, create(t, kube, ns, pod("modest", obedient, withFiles)), time.Minute, "ready", ready)
	dir := podfiles.Dir(translate.AllocID(&p.Status))
	var own, shared unix.Stat_t
	must(t, unix.Stat(dir, &own))
	must(t, unix.Stat(podfiles.Root, &shared))
	if got, _, _ := execIn(t, p, "c", nil, "cat", "/v/name"); got != "modest" || own.Dev == shared.Dev {
		t.Errorf("got %q on the device %d, and all pods share %d", got, own.Dev, shared.Dev)
	}
	remove(t, kube, greedy, nil)
	remove(t, kube, p, nil)
	eventually(t, time.Minute, "the file system is gone", func() error {
		if mounts, err := os.ReadFile("/proc/self/mountinfo"); err != nil || strings.Contains(string(mounts), dir) {
			return fmt.Errorf("%s is still mounted (%v)", dir, err)
		}
		return nil
	})
}
