package agent

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

func TestClaimMeter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m claimMeter
		dir := t.TempDir()
		// The directory gets one more file after each step.
		for i, step := range []struct {
			after  time.Duration
			inodes int64
		}{{0, 1}, {claimInterval / 2, 1}, {claimInterval, 3}} {
			time.Sleep(step.after)
			m.latest(dir, "")
			m.latest(dir+"/missing", "")
			synctest.Wait()
			if got := m.latest(dir, ""); got == nil || got.Used.Inodes != step.inodes || got.On.Bytes.Total == 0 {
				t.Errorf("step %d: got %+v, want %d inodes", i, got, step.inodes)
			}
			if got := m.latest(dir+"/missing", ""); got != nil {
				t.Errorf("a missing directory has %+v", got)
			}
			if err := os.WriteFile(filepath.Join(dir, strconv.Itoa(i)), nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
	})
}
