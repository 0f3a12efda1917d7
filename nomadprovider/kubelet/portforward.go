package kubelet

import (
	"fmt"
	"net/http"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
)

// portForward serves kubectl port-forward over SPDY or websocket.
func (s *Server) portForward(w http.ResponseWriter, r *http.Request) {
	t, code, err := s.findPod(r)
	if err != nil {
		fail(w, code, err)
		return
	}
	if t.allocID == "" || t.pod.Status.Phase != corev1.PodRunning && len(t.running) == 0 {
		fail(w, http.StatusInternalServerError, fmt.Errorf("pod %q is not running", t.pod.Name))
		return
	}
	on := agents.Pod{Client: t.client, Allocation: t.allocID, HostNetwork: s.o.HostNetwork || t.pod.Spec.HostNetwork}
	s.o.Agents.PortForward(w, r, on, t.pod.Name, t.pod.UID)
}
