package scale

import (
	"net/http"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// A new leader makes no request for each pod, reads no old events, and shows its progress.
func TestNewLeader(t *testing.T) {
	f := newFleet(t, 3)
	f.grow(4)
	f.testStartDuringList(t)
	few := f.newLeader()
	f.grow(510) // more than one page of a list
	many := f.newLeader()
	if many.eventBytes > few.eventBytes+200_000 {
		t.Errorf("got %d bytes of events with 4 pods, and %d with 510", few.eventBytes, many.eventBytes)
	}
	if many.requests > few.requests+50 {
		t.Errorf("got %d requests with 4 pods, and %d with 510", few.requests, many.requests)
	}

	// A job that fits nowhere makes a new leader list the evaluations, too. With too much memory, the pod would fail.
	large := f.pod()
	large.Spec.Containers[0].Resources.Requests = corev1.ResourceList{"ephemeral-storage": resource.MustParse("2Ti")}
	_, err := f.Kube.CoreV1().Pods(testbed.Namespace).Create(t.Context(), large, metav1.CreateOptions{})
	f.Must(err)
	unplaced := func() bool { return f.metric("nomad_kubelet_pods_unplaced") == 1 }
	f.Await("Nomad cannot place the large pod", unplaced)
	f.Must(f.Stop(t.Context(), devcluster.NomadKubelet))
	f.Must(f.Start(t.Context(), devcluster.NomadKubelet))
	f.Await("the new leader knows that", unplaced)

	hold := make(chan struct{})
	defer close(hold)
	f.holdList.Store(&hold)
	f.Must(f.Stop(t.Context(), devcluster.NomadKubelet))
	f.Must(f.Start(t.Context(), devcluster.NomadKubelet))
	f.Await("/readyz shows that the leader lists", func() bool {
		status, body := f.get("/readyz")
		return status == http.StatusServiceUnavailable && strings.Contains(body, "listing pods and jobs")
	})
}
