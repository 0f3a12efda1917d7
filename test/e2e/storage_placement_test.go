package e2e

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A volume on another client would keep its pod from ever starting.
//
//test:lane e2e-storage
func TestStorageFollowsConstraints(t *testing.T) {
	s := newStorage(t)
	w := s.writers(t)
	defer s.describeIfFailed(t, w.ns)
	start := func(name, claim string, where option) *corev1.Pod {
		return create(t, kube, w.ns, pod(name, obedient, mountClaim(claim), where))
	}
	notOn := func(client string) option {
		return func(p *corev1.Pod) {
			metav1.SetMetaDataAnnotation(&p.ObjectMeta, translate.AnnotationConstraints,
				fmt.Sprintf(`[{attribute: "${node.unique.id}", operator: "!=", value: %q}]`, s.clientID(t, client)))
		}
	}
	expect := func(p *corev1.Pod, client string) {
		t.Helper()
		if p = w.ready(p); clientOf(p) != client {
			t.Errorf("pod %s runs on %s, want %s", p.Name, clientOf(p), client)
		}
	}

	w.localClaim("waiting", corev1.ReadWriteOnce)
	start("mistyped", "waiting", onClient("nowhere"))
	claim, err := kube.CoreV1().PersistentVolumeClaims(w.ns).Get(t.Context(), "waiting", metav1.GetOptions{})
	must(t, err)
	awaitEventWith(t, kube, &corev1.Pod{ObjectMeta: claim.ObjectMeta}, "ProvisioningFailed", "= nowhere")

	// Whatever earlier tests have left, the number of volumes does not give the order 2, 2, 1, 1.
	for i, c := range []struct {
		where option
		want  string
	}{{onClient("client-2"), "client-2"}, {notOn("client-1"), "client-2"}, {notOn("client-2"), "client-1"}} {
		name := fmt.Sprint("data-", i)
		w.localClaim(name, corev1.ReadWriteOnce)
		expect(start(name, name, c.where), c.want)
	}
	// The pod that fits nowhere does not keep another one from the claim.
	expect(start("corrected", "waiting", onClient("client-1")), "client-1")
}
