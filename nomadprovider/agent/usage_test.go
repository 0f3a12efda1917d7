package agent

import (
	"context"
	"io"
	"net"
	"net/http/httptest"
	"os"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/hashicorp/go-hclog"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// Docker's statistics for cgroup v1 and v2, with only the fields that the agent reads.
const (
	statsV1 = `{"read":"2026-05-01T12:00:00Z","cpu_stats":{"cpu_usage":{"total_usage":7000000},
		"throttling_data":{"periods":9,"throttled_periods":4,"throttled_time":300}},
		"memory_stats":{"usage":1000,"limit":2000,"stats":{"cache":1,"total_cache":600,"rss":1,"total_rss":300,
		"inactive_file":1,"total_inactive_file":400,"total_swap":0,"pgfault":1,"total_pgfault":50,"total_pgmajfault":2}}}`
	statsV2 = `{"read":"2026-05-01T12:00:00Z","cpu_stats":{"cpu_usage":{"total_usage":7000000},
		"throttling_data":{"periods":0,"throttled_periods":0,"throttled_time":0}},
		"memory_stats":{"usage":1000,"stats":{"file":600,"anon":300,"inactive_file":1400,"pgfault":50,"pgmajfault":2}}}`
)

// engine is a fake Docker engine with the running containers v1 and v2, and the stopped container "stopped".
type engine struct{ client.APIClient }

func (engine) ContainerInspect(
	ctx context.Context, name string, _ client.ContainerInspectOptions,
) (client.ContainerInspectResult, error) {
	c := container.InspectResponse{ID: "id-" + name, State: &container.State{Pid: os.Getpid()}}
	switch name {
	case "none":
		return client.ContainerInspectResult{}, errdefs.ErrNotFound
	case "starting":
		<-ctx.Done()
		return client.ContainerInspectResult{}, ctx.Err()
	case "stopped":
		c.State.Pid = 0
	}
	return client.ContainerInspectResult{Container: c}, nil
}

func (engine) ContainerStats(
	_ context.Context, id string, _ client.ContainerStatsOptions,
) (client.ContainerStatsResult, error) {
	text := map[string]string{"id-v1": statsV1, "id-v2": statsV2}[id]
	return client.ContainerStatsResult{Body: io.NopCloser(strings.NewReader(text))}, nil
}

func TestUsage(t *testing.T) {
	a := &Agent{Docker: engine{}, Log: hclog.NewNullLogger()}
	at, zero := time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC), uint64(0)
	for name, want := range map[string]agentapi.Usage{
		"v1": {ID: "id-v1", At: at, CPU: 7e6, Periods: 9, ThrottledPeriods: 4, Throttled: 300, Memory: 1000, WorkingSet: 600,
			RSS: 300, Cache: 600, Swap: &zero, Faults: 50, MajorFaults: 2},
		"v2": {ID: "id-v2", At: at, CPU: 7e6, Memory: 1000, WorkingSet: 0, RSS: 300, Cache: 600, Faults: 50, MajorFaults: 2},
	} {
		got, err := a.workloadOf(name).Usage(t.Context(), true)
		if ifs, _ := net.Interfaces(); err != nil || len(got.Interfaces) == 0 && len(ifs) > 1 {
			t.Errorf("%s: %v, traffic %v", name, err, got.Interfaces)
		}
		if got.Interfaces, got.Cgroup = nil, nil; !reflect.DeepEqual(got, want) {
			t.Errorf("got  %+v\nwant %+v", got, want)
		}
	}
	for _, name := range []string{"none", "stopped"} {
		if _, err := a.workloadOf(name).Usage(t.Context(), false); err == nil {
			t.Errorf("usage of %s", name)
		}
	}
}

func TestSlowContainerHidesNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := &Agent{Docker: engine{}, Log: hclog.NewNullLogger(), Allocations: t.TempDir()}
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second) // as each release of nomad-kubelet
		defer cancel()
		body, answer := strings.NewReader(`[{"container": "starting"}, {"container": "v1"}]`), httptest.NewRecorder()
		a.serveUsage(answer, httptest.NewRequestWithContext(ctx, "POST", "/", body))
		if ctx.Err() != nil || !strings.Contains(answer.Body.String(), "id-v1") {
			t.Errorf("got error %v, and the answer %s", ctx.Err(), answer.Body)
		}
	})
}

func TestProcessUsage(t *testing.T) {
	before, err := processUsage(os.Getpid())
	if err != nil {
		t.Fatal(err)
	}
	u := before
	for end := time.Now().Add(10 * time.Second); u.CPU <= before.CPU && time.Now().Before(end); { // the loop uses CPU time
		if u, err = processUsage(os.Getpid()); err != nil {
			t.Fatal(err)
		}
	}
	if u.ID != before.ID || u.CPU <= before.CPU || u.RSS < 1<<20 || u.Swap == nil || u.Faults == 0 {
		t.Errorf("%+v after %+v", u, before)
	}
}

func TestMachineUsage(t *testing.T) {
	m, err := machineUsage(t.TempDir())
	if err != nil || m.CPU == 0 || m.CPUs == 0 || m.Memory <= m.Available || m.Available == 0 ||
		m.Disk < m.DiskUsed+m.DiskFree || m.DiskFree == 0 {
		t.Errorf("%+v, %v", m, err)
	}
}
