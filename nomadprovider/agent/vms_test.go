package agent

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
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
	for _, task := range []string{"alloc", "task"} {
		v := newRebootedVM(t, time.Time{}, `{}`)
		dir := filepath.Join(v.dir, "..", task)
		err := errors.Join(os.MkdirAll(dir, 0o755), os.Rename(filepath.Join(v.dir, "local"), filepath.Join(dir, "local")))
		if err != nil {
			t.Fatal(err)
		}
		imitateQemu(t, dir)
		if v.resumeVMs(); len(v.vms.byAllocation) > 0 {
			t.Errorf("the agent manages %s as a VM", task)
		}
	}
}
