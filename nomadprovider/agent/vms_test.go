package agent

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/go-hclog"
)

func TestClaimLinkNeverMoves(t *testing.T) {
	link := filepath.Join(t.TempDir(), "state")
	for _, claim := range []string{"/first", "/second"} {
		if got, err := linkOnce(claim, link); got != "/first" || err != nil {
			t.Errorf("%s: got %q and error %v", claim, got, err)
		}
	}
}

// The files of a VM name paths that the agent writes as root. Another Nomad job must not supply them.
func TestOtherTaskIsNoVM(t *testing.T) {
	a := &Agent{Allocations: t.TempDir(), Log: hclog.NewNullLogger(), runs: &runs{}}
	a.vms.ctx = t.Context()
	for _, task := range []string{"alloc", "task"} {
		config := filepath.Join(a.Allocations, "other", task, vmConfigFile)
		if err := errors.Join(os.MkdirAll(filepath.Dir(config), 0o755), os.WriteFile(config, []byte(`{"host":true}`), 0o600),
			os.WriteFile(filepath.Join(config, "../log"), []byte(`{"log":"/0.log"}`), 0o600)); err != nil {
			t.Fatal(err)
		}
		if isVMTask(filepath.Join(a.Allocations, "other", task)) {
			t.Errorf("%s counts as the directory of a VM", task)
		}
	}
	if a.resumeVMs(); len(a.vms.byAllocation) > 0 {
		t.Error("the agent manages the task as a VM")
	}
}
