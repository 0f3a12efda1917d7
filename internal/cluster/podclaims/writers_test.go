package podclaims

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	toolsrecord "k8s.io/client-go/tools/record"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
)

// warnings has the pod and the first words of each event.
type warnings struct {
	toolsrecord.EventRecorder
	list []string
}

func (w *warnings) Event(pod runtime.Object, _, _, message string) {
	message, _, _ = strings.Cut(message, ",")
	w.list = append(w.list, pod.(*corev1.Pod).Name+": "+message)
}

// Each pod that a sandbox joins hears of each claim that both write to.
func TestAllWritersAreWarned(t *testing.T) {
	pods, got := map[types.UID]*corev1.Pod{}, &warnings{}
	k := &Keeper{
		Ledger: &reservation.Ledger{}, Events: podevents.New(got),
		Pod:       func(uid types.UID) *corev1.Pod { return pods[uid] },
		OwnKernel: func(p *corev1.Pod) bool { return p.Name == "sandbox" },
	}
	start := func(name string, readOnly bool, claims ...string) {
		p := &corev1.Pod{Spec: corev1.PodSpec{Containers: make([]corev1.Container, 1)}}
		p.Namespace, p.Name, p.UID = "ns", name, types.UID(name)
		h := reservation.Holder{UID: p.UID, Namespace: p.Namespace, Name: name, Client: "client", Allocation: name}
		for _, claim := range claims {
			source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
			p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: claim, VolumeSource: source})
			c := &p.Spec.Containers[0]
			c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: claim, ReadOnly: readOnly})
			h.Uses = append(h.Uses, reservation.Use{Claim: claim, Volume: claim})
		}
		pods[p.UID] = p
		k.Ledger.Adopt(h)
		k.warnOfWriters(p, h)
	}
	start("one", false, "a", "b")
	start("two", false, "b")
	start("reader", true, "a")
	start("sandbox", false, "a", "b", "c")
	want := []string{
		"one: two pods can write to claim a and to claim b",
		"sandbox: two pods can write to claim a and to claim b",
		"two: two pods can write to claim b",
	}
	if slices.Sort(got.list); !slices.Equal(got.list, want) {
		t.Errorf("got the events %q", got.list)
	}
}
