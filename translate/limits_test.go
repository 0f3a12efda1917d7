package translate

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/limits"
)

func TestLimits(t *testing.T) {
	doubling := func(first string) func(*corev1.Pod, *corev1.Container) {
		return func(_ *corev1.Pod, c *corev1.Container) {
			c.Env = append([]corev1.EnvVar{{Name: "V", Value: first}},
				slices.Repeat([]corev1.EnvVar{{Name: "V", Value: "$(V)$(V)"}}, 100)...)
		}
	}
	in := testInputs()
	for i := range 20_001 {
		in.Secrets["s"] = append(in.Secrets["s"], fmt.Sprint(i))
	}
	for want, change := range map[string]func(*corev1.Pod, *corev1.Container){
		"100,000 parts": doubling(""),
		"8 MiB":         doubling(strings.Repeat("x", 1000)),
		"256 containers": func(p *corev1.Pod, _ *corev1.Container) {
			p.Spec.Containers = slices.Repeat(p.Spec.Containers, 257)
		},
		"16 KiB": func(p *corev1.Pod, _ *corev1.Container) {
			p.Annotations = map[string]string{
				AnnotationConstraints: "- &a " + strings.Repeat("x", 1000) + strings.Repeat("\n- *a", 100),
			}
		},
		"20,000 files": func(p *corev1.Pod, _ *corev1.Container) {
			source := corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "s"}}
			p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: source}}
		},
	} {
		for _, in.Layout = range []int{LayoutVersion, LayoutInputs} {
			if _, err := Job(podWith(change), in); err == nil || !strings.Contains(err.Error(), "limit of "+want) {
				t.Errorf("layout %d: got %v, want the limit of %s", in.Layout, err, want)
			}
		}
	}
}

// FuzzExpand defines a variable again and again.
func FuzzExpand(f *testing.F) {
	for _, s := range []string{"$(V)$(V)", "$$(V)$(", "$($($(V)", "a$(V)$(W)$"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		x, value := new(expander), literal(s)
		for range 30 {
			value = x.expand(s, func(name string) (text, bool) { return value, name == "V" })
			got, _ := value.static()
			if len(got) > limits.VariableBytes.Most || len(value) > limits.VariableParts.Most {
				t.Fatalf("%d bytes in %d parts", len(got), len(value))
			}
			if x.err == nil && !strings.Contains(s, "$") && got != s {
				t.Fatalf("got %q", got)
			}
		}
	})
}
