package agent

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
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
	}
	if a.resumeVMs(); len(a.vms.byAllocation) > 0 {
		t.Error("the agent manages the task as a VM")
	}
}

// make test-chaos shows the wrong address that a VM gets without the wait.
func TestRebootedVMWaitsForNomad(t *testing.T) {
	for _, tc := range []struct {
		lifecycle       string
		rebooted, waits bool
	}{{`{"restarts":true}`, true, true}, {`{"restarts":true}`, false, false}, {`{}`, true, false}} {
		synctest.Test(t, func(t *testing.T) {
			c := &podContainer{}
			c.Rebooted, c.Lifecycle = tc.rebooted, []byte(tc.lifecycle)
			a := &Agent{Allocations: t.TempDir(), Log: hclog.NewNullLogger(), runs: &runs{}}
			a.runs.containers = map[string]*podContainer{agentapi.ContainerName("a", "vm"): c}
			_, err := a.beginVM(t.Context(), pod{"a", true}, &agentapi.VM{Task: "vm"})
			if errors.Is(err, qemuproc.ErrNotFound) != tc.waits {
				t.Errorf("%+v: got error %v", tc, err)
			}
		})
	}
}
