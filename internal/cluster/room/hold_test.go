package room

import (
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	"k8s.io/client-go/tools/record"
)

// The job for current servers has a main task. Those of the test count it in the same way.
func TestHoldOnCurrentNomad(t *testing.T) {
	l, events := newLab(t, "*"), record.NewFakeRecorder(10)
	l.profile.NomadServers = "2.1.1"
	r := holder{l.nomad, "c", l.usage, hclog.New(&hclog.LoggerOptions{Output: t.Output()}), events}
	if task := r.job(l.client, &l.profile, 10).TaskGroups[0].Tasks[0]; task.Lifecycle != nil {
		t.Errorf("the only task has the lifecycle %+v", task.Lifecycle)
	}
	p := sized("db", 1000, 0)
	old, waiting := l.submit(l.jobOf(p)), l.submit(l.other("waiting", 1, 1500))
	k, open := &hold{}, []handover{{node: l.profile, like: p, leavers: uids(p)}}
	l.await("the hold is placed", func() bool { return r.adjust(t.Context(), k, l.client, open) })
	l.stop(old)
	if next := l.submit(l.jobOf(sized("db1", 1000, 0))); !l.runs(next) || l.runs(waiting) {
		t.Errorf("the successor has lost its room: %+v", l.usage.On(l.client.ID))
	}
	r.adjust(t.Context(), k, l.client, nil)

	r.cluster, k = "an invalid ID", &hold{}
	for range 2 {
		if !r.adjust(t.Context(), k, l.client, open) {
			t.Error("the pod waits for a job that Nomad refuses")
		}
	}
	if len(events.Events) != 1 || !strings.Contains(<-events.Events, "FailedHold Nomad refuses") {
		t.Error("want one event about the refusal")
	}
}

func TestOfferFollowsLimitOfAllocations(t *testing.T) {
	for most, want := range map[int]int64{0: 15, 2: 1, 5: 4} { // one allocation is another job's
		w := newWorld().with("a", 1800, sized("p", 0, 0))
		w.single[0].client.MaxAllocs = most
		if got := offerOf(w, nil, "a").pods; got != want {
			t.Errorf("node_max_allocs = %d: got %d pods, want %d", most, got, want)
		}
	}
}
