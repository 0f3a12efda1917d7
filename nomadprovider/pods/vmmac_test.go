package pods

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlan"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func TestVMWaitsForMACOfStoppedVM(t *testing.T) {
	r := newClaimFixture(t)
	want := vmlan.Station{LAN: "office", MAC: "00:50:56:00:00:07"}
	// The fake ignores field selectors, so the watch of the pod's own volume must not see this one.
	others := []corev1.PersistentVolume{{ObjectMeta: metav1.ObjectMeta{Name: "other", Labels: want.Labels()}}}
	r.kube.PrependReactor("list", "persistentvolumes", func(a clienttesting.Action) (bool, runtime.Object, error) {
		if a.(clienttesting.ListAction).GetListRestrictions().Labels.Empty() {
			return false, nil, nil
		}
		return true, &corev1.PersistentVolumeList{Items: others}, nil
	})
	pod := r.createWithClaim("p", true, false)
	r.waitForObjects(pod)
	p := r.unregistered(pod)
	p.Driver = translate.DriverQemu
	p.Admitted.Annotations = map[string]string{
		translate.AnnotationVMRootVolume: "data", vmlan.Name: want.LAN, vmlan.MAC: want.MAC,
	}
	if ready, err := r.starter.admitMAC(ctx, p); ready || err != nil {
		t.Fatalf("got %t and error %v", ready, err)
	}
	if got := r.read(pod).Status.ContainerStatuses[0].State.Waiting.Message; !strings.Contains(got, "belongs to a VM") {
		t.Errorf("got %q", got)
	}

	others = nil
	ready, err := r.starter.admitMAC(ctx, p)
	pv, _ := r.kube.CoreV1().PersistentVolumes().Get(ctx, "pv", metav1.GetOptions{})
	if !ready || vmlan.StationOf(pv.Labels) != want {
		t.Errorf("after the deletion: got %t, the labels %v and error %v", ready, pv.Labels, err)
	}
}
