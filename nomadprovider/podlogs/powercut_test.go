package podlogs

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/powercut"
)

// Without the mark, a container with restartPolicy Never could run again.
func TestStartOutlastsPowerCut(t *testing.T) {
	e := newEngine(t)
	var cut func()
	e.from.DataRoot, cut = powercut.Disk(t)
	e.must(Start(e.start("c", "")))
	if cut(); !e.dir.Started(web) {
		t.Error("the start is lost")
	}
}

// The runtime is not called for a container that a power cut has ended. Its files still go with its log.
func TestUnendedLogsAreDeleted(t *testing.T) {
	e := newEngine(t)
	for _, id := range []string{"a", "b", "c"} {
		e.start(id, id)
		e.must(os.RemoveAll(filepath.Join(e.from.DataRoot, "containers", id)))
	}
	if left, _ := filepath.Glob(filepath.Join(string(e.dir), web, "*0*")); len(left) > 0 {
		t.Errorf("the first run has left %v", left)
	}
}
