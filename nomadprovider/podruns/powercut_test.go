package podruns

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/powercut"
)

const cutAllocation = "33333333-3333-4333-8333-333333333333"

// afterReboot records an exit with its code in a directory, calls meanwhile, and returns what a reboot restores.
func afterReboot(t *testing.T, dir string, meanwhile func(copies string)) (Run, map[string]int32) {
	t.Helper()
	const name = "c-" + cutAllocation
	run, before, after := Run{Allocation: filepath.Join(dir, cutAllocation)}, Dir(t.TempDir()), Dir(t.TempDir())
	run.Start("1", 4, time.Now())
	err := errors.Join(os.Mkdir(run.Allocation, 0o700), before.Write(name, run))
	run.End("", time.Now())
	err = errors.Join(err, before.Write(name, run), before.WriteExitCodes(name, map[string]int32{"1": 0}))
	meanwhile(copyPath(run.Allocation, name))
	err = errors.Join(err, after.RestoreAll(dir))
	run, runErr := after.Read(name)
	codes, codesErr := after.ExitCodes(name)
	if err := errors.Join(err, runErr, codesErr); err != nil {
		t.Fatal(err)
	}
	return run, codes
}

// Without its record, a finished container would run again.
func TestRecordOutlastsPowerCut(t *testing.T) {
	dir, cut := powercut.Disk(t)
	if run, _ := afterReboot(t, dir, func(string) { cut() }); run.Restarts != 4 || run.Last().Interrupted {
		t.Errorf("got %+v", run)
	}
}

func TestDamagedCopiesCountAsMissing(t *testing.T) {
	powercut.Damages(t, func(t *testing.T, damage func(string)) {
		if run, _ := afterReboot(t, t.TempDir(), func(at string) { damage(at + recordExt) }); !run.Started.IsZero() {
			t.Errorf("got the record %+v", run)
		}
		run, codes := afterReboot(t, t.TempDir(), func(at string) { damage(at + exitCodesExt) })
		if run.Restarts != 4 || codes != nil {
			t.Errorf("got the record %+v and the codes %v", run, codes)
		}
	})
}
