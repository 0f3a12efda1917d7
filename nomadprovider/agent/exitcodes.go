package agent

import (
	"context"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// sigterm is SIGTERM as it appears in Docker's events. Nomad stops containers with this signal.
const sigterm = "15"

// followDocker gets exit codes from Docker's events until ctx ends. Docker first replays its stored events, starting at
// the given time.
func (r *runs) followDocker(ctx context.Context, since time.Time) {
	filters := make(client.Filters).Add("type", string(events.ContainerEventType)).
		Add("event", string(events.ActionStart), string(events.ActionDie), string(events.ActionKill))
	gpus := &endingGPUs{docker: r.Docker, signalled: map[string]string{}}
	for ctx.Err() == nil {
		stream := r.Docker.Events(ctx, client.EventsListOptions{Since: strconv.FormatInt(since.Unix(), 10), Filters: filters})
		err := r.readEvents(ctx, stream, &since, gpus)
		if ctx.Err() == nil {
			r.Log.Warn("watching Docker events failed, retrying", "error", err)
			timeutil.Sleep(ctx, time.Second)
		}
	}
}

func (r *runs) readEvents(ctx context.Context, stream client.EventsResult, since *time.Time, gpus *endingGPUs) error {
	for {
		select {
		case e := <-stream.Messages:
			*since = time.Unix(e.Time, 0)
			if e.Action == events.ActionKill && e.Actor.Attributes["signal"] == sigterm {
				r.Lifecycle.Stopping(e.Actor.Attributes["name"])
			}
			if code, err := strconv.ParseInt(e.Actor.Attributes["exitCode"], 10, 32); err == nil {
				r.ended(ctx, e.Actor.Attributes["name"], e.Actor.ID, int32(code))
			}
			if err := gpus.observe(ctx, e); err != nil {
				r.Log.Warn("checking the GPUs of an ending pod failed", "error", err)
			}
		case err := <-stream.Err:
			return err
		}
	}
}

// serveExit takes an exit code from nomad-kubelet. Docker forgets its events, but Nomad has seen the exit.
func (r *runs) serveExit(w http.ResponseWriter, q *http.Request) {
	var exit agentapi.ExitCode
	if err := readRequest(q, &exit); err != nil || exit.Container != filepath.Base(exit.Container) {
		http.Error(w, "invalid exit code", http.StatusBadRequest)
		return
	}
	r.ended(context.WithoutCancel(q.Context()), exit.Container, exit.ID, exit.Code)
}

// ended stores the exit code of a container, unless it is known. The function ignores sleeper processes, and containers
// of other Nomad jobs.
func (r *runs) ended(ctx context.Context, name, id string, code int32) {
	r.codesMu.Lock()
	defer r.codesMu.Unlock()
	run, err := r.Dir.Read(name)
	if err != nil || !slices.ContainsFunc(run.Ends, func(e podruns.End) bool { return e.ID == id }) {
		return
	}
	codes := map[string]int32{id: code}
	if old, err := r.Dir.ExitCodes(name); err == nil {
		for _, e := range run.Ends {
			if oldCode, ok := old[e.ID]; ok {
				codes[e.ID] = oldCode
			}
		}
	}
	if err := r.Dir.WriteExitCodes(name, codes); err != nil {
		r.Log.Warn("writing container exit code failed", "container", name, "error", err)
	}
	r.read(ctx, name)
}
