package agent

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/lifecycle"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

const alloc = "11111111-1111-4111-8111-111111111111"

// eventEngine is a fake Docker engine. It sends the ends of containers as events, and records which containers are
// killed.
type eventEngine struct {
	client.APIClient
	ends   chan events.Message
	killed chan string
}

func (e *eventEngine) Events(context.Context, client.EventsListOptions) client.EventsResult {
	return client.EventsResult{Messages: e.ends, Err: make(chan error)}
}

func (e *eventEngine) ContainerKill(
	ctx context.Context, id string, _ client.ContainerKillOptions,
) (client.ContainerKillResult, error) {
	select {
	case e.killed <- id:
	case <-ctx.Done():
	}
	return client.ContainerKillResult{}, context.Canceled // any error means that the container has ended
}

// ContainerInspect and ImageInspect answer with an image that has the ID of the container.
func (e *eventEngine) ContainerInspect(
	_ context.Context, id string, _ client.ContainerInspectOptions,
) (r client.ContainerInspectResult, err error) {
	r.Container.Image = id
	return r, nil
}

func (e *eventEngine) ImageInspect(
	_ context.Context, id string, _ ...client.ImageInspectOption,
) (r client.ImageInspectResult, err error) {
	r.ID = "sha256:" + id
	return r, nil
}

func (e *eventEngine) end(task, id string, code int) {
	e.ends <- events.Message{Actor: events.Actor{ID: id, Attributes: map[string]string{
		"name": agentapi.ContainerName(alloc, task), "exitCode": strconv.Itoa(code),
	}}}
}

type runsFixture struct {
	*runs
	*eventEngine
	t *testing.T
}

func newRunsFixture(t *testing.T) *runsFixture {
	allocations := t.TempDir()
	if err := os.Mkdir(filepath.Join(allocations, alloc), 0o755); err != nil {
		t.Fatal(err)
	}
	return newRunsFixtureIn(t, allocations)
}

func newRunsFixtureIn(t *testing.T, allocations string) *runsFixture {
	e := &eventEngine{ends: make(chan events.Message), killed: make(chan string)}
	b := &runsFixture{runs: newRuns(podruns.Dir(t.TempDir()), allocations, e, hclog.NewNullLogger()), eventEngine: e, t: t}
	ctx, cancel := context.WithCancel(t.Context())
	follow, err := b.begin(ctx, lifecycle.Options{})
	if err != nil {
		t.Fatal(err)
	}
	followed := make(chan error)
	go func() { followed <- follow() }()
	t.Cleanup(func() {
		cancel()
		if err := <-followed; err != nil {
			t.Error(err)
		}
	})
	return b
}

// change changes the record of a container, like the runtime.
func (b *runsFixture) change(task string, f func(*podruns.Run)) {
	b.t.Helper()
	name := agentapi.ContainerName(alloc, task)
	r, err := b.Dir.Read(name)
	if err == nil {
		r.Allocation, r.Log = filepath.Join(b.Allocations, alloc), "ns_p_u/"+task
		f(&r)
		err = b.Dir.Write(name, r)
	}
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b *runsFixture) allowed(task, id string, want bool) {
	b.t.Helper()
	name := agentapi.ContainerName(alloc, task)
	limit := 100 * time.Millisecond
	if want {
		limit = 10 * time.Second
	}
	if got, err := b.Dir.Await(name, id, limit); got != want || err != nil {
		b.t.Errorf("%s may start: %v, %v", task, got, err)
	}
}

// Init containers start one after the other. The container after a sidecar starts when the sidecar has started.
func TestOrder(t *testing.T) {
	b := newRunsFixture(t)
	now := time.Now()
	wait := func(after string, done runtimespec.Done) func(*podruns.Run) {
		return func(r *podruns.Run) { r.Rule, r.WaitingID = runtimespec.Rule{After: []string{after}, Done: done}, "id" }
	}
	b.change("two", wait("one", runtimespec.DoneStarted))
	b.change("three", wait("two", runtimespec.DoneEnded))
	b.change("four", wait("three", ""))
	b.change("one", func(r *podruns.Run) { r.Start("1", 0, now) })
	b.allowed("two", "id", false)
	b.change("one", func(r *podruns.Run) { r.End("", now) })
	b.end("one", "1", 1) // it has failed and is restarted
	b.allowed("two", "id", false)
	b.change("one", func(r *podruns.Run) { r.Start("2", 1, now) })
	b.change("one", func(r *podruns.Run) { r.End("", now) })
	b.end("one", "2", 0)
	b.allowed("two", "id", true)
	b.allowed("three", "id", false)
	b.change("two", func(r *podruns.Run) { r.Start("3", 0, now) })
	b.allowed("three", "id", true)
	b.change("three", func(r *podruns.Run) { r.Start("4", 0, now) })
	b.allowed("four", "id", false)
	w := httptest.NewRecorder()
	query := agentapi.ContainerQuery(agentapi.ContainerName(alloc, "three")).Encode()
	b.serveDone(w, httptest.NewRequest(http.MethodPost, "/?"+query, nil))
	b.allowed("four", "id", true)
}

// A container whose program was not seen to run lets nothing start, until a later run has started.
func TestFailedStartFulfilsNoRule(t *testing.T) {
	for _, done := range []runtimespec.Done{runtimespec.DoneStarted, runtimespec.DoneReady} {
		b := newRunsFixture(t)
		b.change("web", func(r *podruns.Run) { r.Rule.After, r.WaitingID = []string{"side"}, "id" })
		b.change("side", func(r *podruns.Run) {
			r.Start("1", 0, time.Now())
			r.Rule.Done, r.Unconfirmed = done, true
		})
		b.allowed("web", "id", false)
		b.change("side", func(r *podruns.Run) { r.End("", time.Now()) })
		b.allowed("web", "id", false)
		b.change("side", func(r *podruns.Run) { r.Start("2", 1, time.Now()) })
		b.allowed("web", "id", true)
	}
}

// A sleeper is stopped when the actual container may start.
func TestStandInEnds(t *testing.T) {
	b := newRunsFixture(t)
	b.change("two", func(r *podruns.Run) {
		r.Rule, r.WaitingID, r.Sleeper = runtimespec.Rule{After: []string{"one"}}, "id", "sleeper"
	})
	b.allowed("two", "id", false)
	b.change("one", func(r *podruns.Run) { r.Start("1", 0, time.Now()) })
	b.change("one", func(r *podruns.Run) { r.End("", time.Now()) })
	b.end("one", "1", 0)
	if id := <-b.killed; id != "sleeper" {
		t.Errorf("killed %s", id)
	}
	b.allowed("two", "id", true)
}

// The exit code determines whether a container is restarted.
func TestFinalCode(t *testing.T) {
	b := newRunsFixture(t)
	for i, code := range []int{1, 0} {
		id := strconv.Itoa(i)
		b.change("web", func(r *podruns.Run) {
			r.Rule = runtimespec.Rule{Final: []int32{0}}
			r.Start(id, i, time.Now())
		})
		b.change("web", func(r *podruns.Run) { r.End("", time.Now()) })
		b.end("web", id, code)
		b.change("web", func(r *podruns.Run) { r.WaitingID = id })
		b.allowed("web", id, code != 0)
	}
}

// A container whose exit code Docker has not reported waits until nomad-kubelet sends the code.
func TestMissedCode(t *testing.T) {
	b := newRunsFixture(t)
	for i, code := range []int{1, 0} {
		id := strconv.Itoa(i)
		b.change("web", func(r *podruns.Run) {
			r.Start(id, i, time.Now().Add(-time.Hour))
			r.End("", time.Now().Add(-time.Hour))
			r.Rule, r.WaitingID = runtimespec.Rule{Final: []int32{0}}, "next-"+id
		})
		b.allowed("web", "next-"+id, false)
		body := fmt.Sprintf(`{"container": %q, "id": %q, "code": %d}`, agentapi.ContainerName(alloc, "web"), id, code)
		b.serveExit(httptest.NewRecorder(), httptest.NewRequest(http.MethodPut, "/", strings.NewReader(body)))
		b.allowed("web", "next-"+id, code != 0)
	}
}

// After a reboot, the records and their exit codes are back, and the start order applies again.
func TestReboot(t *testing.T) {
	b := newRunsFixture(t)
	b.change("init", func(r *podruns.Run) { r.Start("1", 0, time.Now()); r.End("done", time.Now()) })
	b.ended(t.Context(), agentapi.ContainerName(alloc, "init"), "1", 0)
	b.change("sidecar", func(r *podruns.Run) {
		r.Rule = runtimespec.Rule{After: []string{"init"}, Done: runtimespec.DoneStarted}
		r.Start("2", 0, time.Now())
	})
	b.change("web", func(r *podruns.Run) { r.Rule.After = []string{"sidecar"}; r.Start("3", 4, time.Now()) })

	b = newRunsFixtureIn(t, b.Allocations)
	if web, err := b.Dir.Read(agentapi.ContainerName(alloc, "web")); web.Restarts != 4 || web.Running() || err != nil {
		t.Errorf("got %+v (error: %v), want a record that has ended", web, err)
	}
	b.change("web", func(r *podruns.Run) { r.WaitingID = "w" })
	b.change("sidecar", func(r *podruns.Run) { r.WaitingID = "s" })
	b.allowed("sidecar", "s", false)
	if codes, err := b.Dir.ExitCodes(agentapi.ContainerName(alloc, "init")); len(codes) != 1 {
		t.Errorf("got the exit codes %v (error: %v), want the one from before the reboot", codes, err)
	}
	b.change("init", func(r *podruns.Run) { r.Start("i", 1, time.Now()); r.End("", time.Now()) })
	b.ended(t.Context(), agentapi.ContainerName(alloc, "init"), "i", 0)
	b.allowed("sidecar", "s", true)
	b.allowed("web", "w", false)
	b.change("sidecar", func(r *podruns.Run) { r.Start("s", 1, time.Now()) })
	b.allowed("web", "w", true)
}

// The agent ignores the records of other Nomad clients, deletes those of removed allocations, and reports the image of
// each run.
func TestRecords(t *testing.T) {
	b := newRunsFixture(t)
	b.change("other", func(r *podruns.Run) { r.Allocation = t.TempDir() })
	b.change("removed", func(r *podruns.Run) { r.Allocation = filepath.Join(b.Allocations, "removed") })
	for _, id := range []string{"1", "2"} {
		b.change("web", func(r *podruns.Run) { r.Start(id, 0, time.Now()) })
		for image := ""; image != "sha256:"+id; {
			b.mu.Lock()
			changed := b.changed
			if c := b.containers[agentapi.ContainerName(alloc, "web")]; c != nil {
				image = c.Image
			}
			b.mu.Unlock()
			if image != "sha256:"+id {
				<-changed
			}
		}
	}
	names, err := b.Dir.Names()
	slices.Sort(names)
	if want := []string{agentapi.ContainerName(alloc, "other"), agentapi.ContainerName(alloc, "web")}; err != nil ||
		!slices.Equal(names, want) || len(b.containers) != 1 {
		t.Errorf("records %v, %v; tracked %d containers", names, err, len(b.containers))
	}
}
