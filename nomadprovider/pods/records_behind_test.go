package pods

import (
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/clock"
)

// The agent has reported the init container, and was then cut off. Meanwhile, the main container has exited, and Nomad
// has started the sleeper. Nomad's count of restarts must not reach the status, where it could never decrease.
func TestAgentIsBehindAfterExit(t *testing.T) {
	exit := &api.TaskEvent{Type: api.TaskTerminated, ExitCode: 42, Time: time.Now().UnixNano(),
		Details: map[string]string{"exit_code": "42"}}
	for wantRecord, events := range map[bool][]*api.TaskEvent{false: nil, true: {exit}} {
		p := &pass{pod: &corev1.Pod{}, alloc: &api.Allocation{}, reported: true}
		p.containers = []container{{task: "m", alloc: p.alloc, state: &api.TaskState{State: "running", Events: events}}}
		c := &Controller{Options: Options{Clock: clock.RealClock{}}, state: map[types.UID]*podState{}}
		all, _ := c.records(p)
		if _, got := all["m"]; got != wantRecord {
			t.Errorf("with %d exits: got a record: %t, want %t", len(events), got, wantRecord)
		}
	}
}
