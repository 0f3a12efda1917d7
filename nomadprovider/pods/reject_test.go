package pods

import (
	"net/http"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/status"
)

func TestRejectionCausesNoFlood(t *testing.T) {
	for _, owner := range []struct {
		version, kind string
		controller    bool
		want          corev1.PodPhase
	}{
		{"apps/v1", "ReplicaSet", true, corev1.PodPending},
		{"apps/v1", "StatefulSet", true, corev1.PodPending},
		{"apps/v1", "DaemonSet", true, corev1.PodPending},
		{"v1", "ReplicationController", true, corev1.PodPending},
		{"example.org/v1", "Job", true, corev1.PodPending},
		{"example.org/v1", "Cluster", false, corev1.PodPending},
		{"batch/v1", "Job", true, corev1.PodFailed},
	} {
		for _, reason := range []string{pass.ReasonUnsupported, pass.ReasonJobRejected, pass.ReasonNodePorts} {
			t.Run(owner.version+"/"+owner.kind+"/"+reason, func(t *testing.T) {
				r := newFixture(t)
				r.nomad.answer("PUT jobs", http.StatusBadRequest, "bad job")
				var ports []corev1.ContainerPort
				if reason == pass.ReasonNodePorts {
					ports = []corev1.ContainerPort{{ContainerPort: 80, HostPort: 80}}
					r.pod(func(p *corev1.Pod) { p.Name, p.UID, p.Spec.Containers[0].Ports = "first", "0", ports })
				}
				pod := r.pod(func(p *corev1.Pod) {
					p.CreationTimestamp = metav1.NewTime(r.Clock.Now())
					p.Spec.HostPID, p.Spec.Containers[0].Ports = reason == pass.ReasonUnsupported, ports
					p.OwnerReferences = []metav1.OwnerReference{
						{APIVersion: owner.version, Kind: owner.kind, Controller: &owner.controller},
					}
				})
				r.mustReconcile(pod)
				r.wantEvent("Warning " + reason)
				r.nomad.take()
				r.mustReconcile(r.read(pod))
				r.wantNoEvent()
				r.wantRequests()
				if s := r.read(pod).Status; s.Phase != owner.want || status.Rejection(&s) != reason {
					t.Errorf("got the status %+v", s)
				}
				r.clock.Step(portRetry)
				r.mustReconcile(r.read(pod))
				fails := owner.want == corev1.PodFailed || owner.kind == "StatefulSet" && reason == pass.ReasonNodePorts
				if got := r.read(pod); finished(got) != fails {
					t.Errorf("later, the pod is %s", got.Status.Phase)
				}
			})
		}
	}
}
