package fleet

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func TestResizeWithinLimits(t *testing.T) {
	cores := func(n string) corev1.ResourceList { return corev1.ResourceList{"cpu": resource.MustParse(n)} }
	sized := func(uid types.UID, n string) *corev1.Pod {
		p := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{}}}}
		p.UID, p.Spec.Containers[0].Resources.Requests = uid, cores(n)
		return p
	}
	f, n := &Fleet{seats: newSeats()}, &translate.NodeProfile{Name: "n", Limits: cores("4")}
	f.Placed(sized("a", "1"), "one", n)
	f.Placed(sized("b", "5"), "two", n) // from before the limit
	for _, step := range []struct {
		pod   types.UID
		cores string
		fits  bool
	}{{"a", "2", false}, {"b", "4", true}, {"b", "2", true}, {"a", "2", true}, {"b", "3", false}} {
		if refusal := f.Resize(sized(step.pod, step.cores), n); (refusal == "") != step.fits {
			t.Errorf("%+v: got the refusal %q", step, refusal)
		}
	}
}
