package agent

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// exitCodeTimeout limits how long the agent delays the restart of a container while its last exit code is unknown. The
// limit is needed because Docker might never report the code.
const exitCodeTimeout = 10 * time.Second

// sigterm is SIGTERM as it appears in Docker's events. Nomad stops containers with this signal.
const sigterm = "15"

// followDocker gets exit codes from Docker's events until ctx ends. Docker first replays its stored events, starting at
// the given time.
func (r *runs) followDocker(ctx context.Context, since time.Time) {
	filters := make(client.Filters).Add("type", string(events.ContainerEventType)).
		Add("event", string(events.ActionDie), string(events.ActionKill))
	for ctx.Err() == nil {
		stream := r.Docker.Events(ctx, client.EventsListOptions{Since: strconv.FormatInt(since.Unix(), 10), Filters: filters})
		err := r.readEvents(ctx, stream, &since)
		if ctx.Err() == nil {
			r.Log.Warn("watching Docker events failed, retrying", "error", err)
			timeutil.Sleep(ctx, time.Second)
		}
	}
}

func (r *runs) readEvents(ctx context.Context, stream client.EventsResult, since *time.Time) error {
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
		case err := <-stream.Err:
			return err
		}
	}
}

// ended stores the exit code that Docker reports for a container. Only Docker knows this code. The function ignores
// sleeper processes, and containers of other Nomad jobs.
func (r *runs) ended(ctx context.Context, name, id string, code int32) {
	run, err := r.Dir.Read(name)
	if err != nil || !slices.ContainsFunc(run.Ends, func(e podruns.End) bool { return e.ID == id }) {
		return
	}
	codes := map[string]int32{id: code}
	if old, err := r.Dir.ExitCodes(name); err == nil {
		for _, e := range run.Ends {
			if oldCode, ok := old[e.ID]; ok && e.ID != id {
				codes[e.ID] = oldCode
			}
		}
	}
	if err := r.Dir.WriteExitCodes(name, codes); err != nil {
		r.Log.Warn("writing container exit code failed", "container", name, "error", err)
	}
	r.read(ctx, name)
}
