package podruntime

import (
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podlogs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

func TestRecordCountsRestarts(t *testing.T) {
	const name = "ns_p_u/web"
	logs := podlogs.Dir(t.TempDir())
	check := func(when string, r podruns.Run, want int) string {
		t.Helper()
		r.Log = name
		log, err := logs.Begin(name, podlogs.Source{Allocation: string(logs)})
		if got := nextRun(&r, logs, log); err != nil || got != want {
			t.Errorf("%s: got %d (error: %v), want %d", when, got, err, want)
		}
		return log
	}
	check("at first", podruns.Run{}, 0)
	if err := podlogs.Start(check("after a failed start", podruns.Run{}, 0)); err != nil {
		t.Fatal(err)
	}
	check("after the loss of the record", podruns.Run{}, 2)
	check("after the loss of logs", podruns.Run{Started: time.Now(), Restarts: 7}, 8)
}
