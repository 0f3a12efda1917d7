package agent

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podtime"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// If the agent stopped a container that has just started, its exit would not count as an interruption.
func TestBlockingStartsStopsNothing(t *testing.T) {
	const id = "aaaaaaaa-dddd-4ddd-8ddd-dddddddddddd"
	r, w := &runs{Dir: podruns.Dir(t.TempDir()), deadlines: map[string]podtime.Deadline{}}, httptest.NewRecorder()
	r.sandboxes = newSandboxes(r)
	r.serveStop(w, httptest.NewRequest(http.MethodPost, "/?deadline=1&startsOnly=true&"+agentapi.AllocationParam+"="+id, nil))
	if blocked := r.Dir.StartsBlocked(agentapi.ContainerName(id, "web")); !blocked || len(r.deadlines) > 0 {
		t.Errorf("answer %q, starts blocked: %t, stopping: %v", w.Body, blocked, r.deadlines)
	}
}
