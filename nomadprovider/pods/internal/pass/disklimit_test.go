package pass

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func TestExceededDiskLimit(t *testing.T) {
	limited := corev1.ResourceRequirements{
		Limits: corev1.ResourceList{corev1.ResourceEphemeralStorage: resource.MustParse("100")},
	}
	volume := func(name, limit string) corev1.Volume {
		return corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{
			EmptyDir: &corev1.EmptyDirVolumeSource{SizeLimit: new(resource.MustParse(limit))},
		}}
	}
	for name, c := range map[string]struct {
		a, b, small, free int64
		priority          int32
		want              string
	}{
		"at the limits":        {a: 100, b: 50, small: 50},
		"volumes count once":   {free: 200},
		"volume":               {small: 51, want: `Usage of EmptyDir volume "small" exceeds the limit "50".`},
		"pod":                  {a: 90, b: 90, free: 21, want: "exceeds the total limit of containers 200."},
		"container":            {b: 101, want: `Container b exceeded its local ephemeral storage limit "100".`},
		"critical pods exempt": {a: 1000, priority: fleet.CriticalPriority},
	} {
		pod := &corev1.Pod{Spec: corev1.PodSpec{
			Containers: []corev1.Container{{Name: "a", Resources: limited}, {Name: "b", Resources: limited}},
			Volumes:    []corev1.Volume{volume("small", "50"), volume("free", "0")}, Priority: &c.priority,
		}}
		emptyDirs := map[string]int64{"small": c.small, "free": c.free}
		got := exceededDiskLimit(pod, map[string]agentapi.Run{
			translate.TaskName("a"): {Disk: &agentapi.DiskUsage{Own: c.a, EmptyDirs: emptyDirs}},
			translate.TaskName("b"): {Disk: &agentapi.DiskUsage{Own: c.b, EmptyDirs: emptyDirs}},
		})
		if !strings.HasSuffix(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
