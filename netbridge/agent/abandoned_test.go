package agent

import (
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// A pod in CrashLoopBackOff has no process in its namespaces, and still needs them.
func TestWaitingPodIsNotAbandoned(t *testing.T) {
	const allocation, other = "00000000-0000-0000-0000-000000000001", "00000000-0000-0000-0000-000000000002"
	records := podruns.Dir(t.TempDir())
	for _, c := range []struct {
		run  podruns.Run
		want bool
	}{{podruns.Run{Sleeper: "id"}, true}, {podruns.Run{WaitingID: "id"}, true}, {podruns.Run{}, false}} {
		if err := records.Write("c-"+allocation, c.run); err != nil {
			t.Fatal(err)
		}
		if got := hasSleeper(records, allocation); got != c.want || hasSleeper(records, other) {
			t.Errorf("%+v: got %t, want %t, and only for its own allocation", c.run, got, c.want)
		}
	}
}
