package kubelet

import (
	"fmt"
	"net/http"
)

// attach serves kubectl attach and kubectl run -it over SPDY or websocket.
func (s *Server) attach(w http.ResponseWriter, r *http.Request) {
	t, code, err := s.find(r)
	if err != nil {
		fail(w, code, err)
		return
	}
	// Like the kubelet, reject a container that is not running (GetAttach in pkg/kubelet/kubelet_pods.go).
	if !t.runs() {
		fail(w, http.StatusInternalServerError,
			fmt.Errorf("container %s not found in pod %s_%s", t.container, t.pod.Name, t.pod.Namespace))
		return
	}
	s.o.Agents.Attach(w, r, t.client, t.agentName())
}
