package translate

import (
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
)

// The events are those of Nomad 1.6.3, which adds the second one only sometimes.
func TestStatusHasErrorOfCSIPlugin(t *testing.T) {
	alloc := allocOf("pending", tasks{"web": task("pending", 0, -1,
		told(api.TaskSetupFailure, 1, `failed to setup alloc: pre-run hook "csi_hook" failed: wrong password`),
		told(assume.HookFailed, 2, "volumes: No CSI Mount Point found for volume: data"))})
	s := stable(t, statusPod(), alloc, statusFacts(statusNow))
	if w := s.ContainerStatuses[0].State.Waiting; w == nil || !strings.Contains(w.Message, "wrong password") {
		t.Errorf("got %+v", w)
	}
}
