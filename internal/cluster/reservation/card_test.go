package reservation

import (
	"encoding/json"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlan"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func TestOneVMOfLANHasMAC(t *testing.T) {
	lans := []translate.LAN{{Name: "office", Device: "eth0"}, {Name: "lab", Device: "eth1"}, {Name: "guests", Device: "eth0"}}
	vm := func(name, lan string) Holder {
		pod := &corev1.Pod{Spec: corev1.PodSpec{Volumes: []corev1.Volume{{Name: "root", VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "c"},
		}}}}}
		card := CardOf(pod, map[string]string{
			translate.AnnotationVMRootVolume: "root", vmlan.Name: lan, vmlan.MAC: "00-50-56-00-00-07",
		}, map[string]translate.Claim{"c": {Volume: &corev1.PersistentVolumeSpec{}}}, lans)
		return Holder{UID: types.UID(name), Namespace: name, VM: true, Client: name, Uses: card.Uses()}
	}
	var earlier Holder // as a release without LANs in reservations has stored it
	if err := json.Unmarshal([]byte(`{"uid":"a","namespace":"a","name":"a","vm":true,"client":"a","allocation":"1",
		"uses":[{"volume":"MAC 00:50:56:00:00:07","kind":"address","scope":"pod"}]}`), &earlier); err != nil {
		t.Fatal(err)
	}
	const taken = "MAC 00:50:56:00:00:07 is still in use by a pod of another namespace (UID a)"
	for lan, want := range map[string]string{"office": taken, "guests": taken, "lab": ""} {
		if v := loaded(vm("a", "office")).Check(vm("b", lan)); v.Reason != want {
			t.Errorf("in LAN %s: got %q, want %q", lan, v.Reason, want)
		}
		if v := loaded(earlier).Check(vm("b", lan)); v.Reason != taken {
			t.Errorf("in LAN %s, beside an earlier reservation: got %+v", lan, v)
		}
	}
}
