package kubelet

import (
	"errors"
	"fmt"
	"net/http"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// exec serves kubectl exec over SPDY or websocket.
func (s *Server) exec(w http.ResponseWriter, r *http.Request) {
	t, code, err := s.find(r)
	if err != nil {
		fail(w, code, err)
		return
	}
	command := r.URL.Query()[corev1.ExecCommandParam]
	if len(command) == 0 {
		fail(w, http.StatusBadRequest, errors.New("no command given"))
		return
	}
	// Reject a container that is not running. The kubelet does the same in ExecInContainer.
	if t.allocID == "" || t.status != nil && !t.runs() {
		fail(w, http.StatusInternalServerError, fmt.Errorf("container not found (%q)", t.container))
		return
	}
	s.o.Agents.Exec(w, r, t.client, t.agentName())
}

// agentName returns the name by which the agent knows the container.
func (t *target) agentName() string {
	return agentapi.ContainerName(t.allocID, translate.TaskName(t.container))
}
