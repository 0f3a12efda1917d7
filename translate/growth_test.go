package translate

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// growing has the ways in which a pod can grow. Each adds the item with a name, and is within the limits up to `most`.
var growing = map[string]struct {
	most int
	add  func(p *corev1.Pod, in *Inputs, name string)
}{
	"variables": {16_000, func(p *corev1.Pod, _ *Inputs, name string) {
		c := &p.Spec.Containers[0]
		c.Env = append(c.Env, corev1.EnvVar{Name: name, Value: "a$(n0)"})
	}},
	"arguments": {16_000, func(p *corev1.Pod, _ *Inputs, name string) {
		p.Spec.Containers[0].Args = append(p.Spec.Containers[0].Args, name+strings.Repeat("$(", 10))
	}},
	"envFrom": {16_000, func(p *corev1.Pod, in *Inputs, name string) {
		in.Secrets["s"] = append(in.Secrets["s"], name)
		source := &corev1.SecretEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "s"}}
		p.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{SecretRef: source}}
	}},
	"keys": {16_000, func(p *corev1.Pod, in *Inputs, name string) {
		in.Secrets["s"] = append(in.Secrets["s"], name)
		mountedSecret(p)
	}},
	"items": {16_000, func(p *corev1.Pod, in *Inputs, name string) {
		in.Secrets["s"] = append(in.Secrets["s"], name)
		source := mountedSecret(p)
		source.Items = append(source.Items, corev1.KeyToPath{Key: name, Path: name})
	}},
	"mounts": {16_000, func(p *corev1.Pod, in *Inputs, name string) {
		in.Secrets["s"] = []string{"key"}
		mountedSecret(p)
		c := &p.Spec.Containers[0]
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: "v", MountPath: "/" + name})
	}},
	"volumes": {1024, func(p *corev1.Pod, _ *Inputs, name string) {
		c, source := &p.Spec.Containers[0], corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}
		p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: source})
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: name, MountPath: "/" + name})
	}},
	"containers": {248, func(p *corev1.Pod, _ *Inputs, name string) {
		p.Spec.Containers = append(p.Spec.Containers, corev1.Container{Name: name, Image: "img"})
	}},
}

func mountedSecret(p *corev1.Pod) *corev1.SecretVolumeSource {
	if p.Spec.Volumes == nil {
		source := corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "s"}}
		p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: source}}
		p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/v"}}
	}
	return p.Spec.Volumes[0].Secret
}

// translation returns a function that translates a pod with n items of a kind.
func translation(t testing.TB, kind string, n int) func() {
	pod, in := podWith(func(*corev1.Pod, *corev1.Container) {}), testInputs()
	for i := range n {
		growing[kind].add(pod, &in, fmt.Sprint("n", i))
	}
	return func() {
		if _, err := Job(pod, in); err != nil {
			t.Fatal(kind, err)
		}
	}
}

func TestMemoryGrowsLinearly(t *testing.T) {
	allocated := func(f func()) uint64 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		f()
		runtime.ReadMemStats(&after)
		return after.TotalAlloc - before.TotalAlloc
	}
	for kind, g := range growing {
		small, large := allocated(translation(t, kind, g.most/8)), allocated(translation(t, kind, g.most))
		if large > 16*small {
			t.Errorf("8 times the %s need %d times the memory", kind, large/small)
		}
	}
}

// BenchmarkGrowth shows the same for time.
func BenchmarkGrowth(b *testing.B) {
	for _, kind := range sortedKeys(growing) {
		for _, n := range []int{growing[kind].most / 8, growing[kind].most} {
			b.Run(fmt.Sprint(kind, "/", n), func(b *testing.B) {
				for run := translation(b, kind, n); b.Loop(); {
					run()
				}
			})
		}
	}
}
