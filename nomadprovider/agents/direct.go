package agents

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/dialback"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// An agent that can reach nomad-kubelet gets a second, direct connection; see package dialback. Only logs, exec,
// attach and port-forward take it. So pods start, report and stop even if that network path fails.

// maxInvitePause is the longest time between two attempts to get a direct connection.
const maxInvitePause = 5 * time.Minute

// stayDirect keeps a direct connection with the agent of a client, if possible, until ctx ends.
func (a *Agents) stayDirect(ctx context.Context, client string, log hclog.Logger) {
	reported := false
	for pause := retryPause; ctx.Err() == nil; pause = min(2*pause, maxInvitePause) {
		c, err := a.wait(ctx, client)
		if err != nil {
			pause = retryPause
			continue
		}
		if c.version.Key != "" { // an older agent has none
			if err = a.runDirect(ctx, client, c, log); err == nil {
				pause, reported = retryPause, false
			} else if ctx.Err() == nil && !reported {
				reported = true
				log.Info("no direct connection to agent, streams pass through Nomad", "error", err)
			}
		}
		select {
		case <-ctx.Done():
		case <-c.closed:
			pause = retryPause
		case <-time.After(pause):
		}
	}
}

// runDirect invites an agent through its connection c. If that succeeds, it returns nil when the new connection ends.
func (a *Agents) runDirect(ctx context.Context, client string, c *connection, log hclog.Logger) error {
	conn, err := a.Direct.Invite(ctx, c.version.Key, func(ctx context.Context, o dialback.Offer) error {
		body, err := json.Marshal(o)
		if err != nil {
			return err
		}
		return a.discard(c.do(ctx, http.MethodPost, agentapi.DialPath, nil, bytes.NewReader(body)))
	})
	if err != nil {
		return err
	}
	defer conn.Close()
	direct, err := newConnection(conn)
	if err != nil {
		return err
	}
	a.direct.Store(client, direct)
	defer a.direct.CompareAndDelete(client, direct)
	log.Info("agent has a direct connection for streams")
	select {
	case <-ctx.Done():
	case <-direct.closed:
	}
	return nil
}

// IsDirect reports whether the streams of a client bypass Nomad.
func (a *Agents) IsDirect(client string) bool {
	_, ok := a.direct.Load(client)
	return ok
}

// forStreams returns the fastest connection to a client's agent.
func (a *Agents) forStreams(ctx context.Context, client string) (*connection, error) {
	if c, ok := a.direct.Load(client); ok {
		return c.(*connection), nil
	}
	return a.wait(ctx, client)
}
