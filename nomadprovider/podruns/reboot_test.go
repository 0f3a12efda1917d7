package podruns

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

// A shutdown can end a container with code 0 before the runtime records the end. That must not count as a success.
func TestRestoreMarksInterruptedRuns(t *testing.T) {
	const id = "22222222-2222-4222-8222-222222222222"
	for _, ended := range []bool{false, true} {
		run := Run{Allocation: filepath.Join(t.TempDir(), id)}
		if run.Start("1", 0, time.Now()); ended {
			run.End("", time.Now())
		}
		if err := os.Mkdir(run.Allocation, 0o700); err != nil {
			t.Fatal(err)
		}
		before, after := Dir(t.TempDir()), Dir(t.TempDir())
		if err := before.Write("c-"+id, run); err != nil {
			t.Fatal(err)
		}
		if err := after.Restore(run.Allocation, "c-"+id); err != nil {
			t.Fatal(err)
		}
		if got, err := after.Read("c-" + id); err != nil || got.Last() == nil || got.Last().Interrupted == ended {
			t.Errorf("ended before the reboot: %v, got %+v, %v", ended, got, err)
		}
	}
}
