package agents

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/keptlogs"
)

// KeepLogs returns a function that tells an agent whose logs it must keep. That fails at once if the agent is not
// connected, and with [errors.ErrUnsupported] if it is too old.
func KeepLogs(a *Agents) func(ctx context.Context, client string, r keptlogs.Request) (keptlogs.Answer, error) {
	return func(ctx context.Context, client string, r keptlogs.Request) (keptlogs.Answer, error) {
		switch c, _ := a.connection(client); {
		case c == nil:
			return keptlogs.Answer{}, errUnreachable(client)
		case !c.has(agentversion.KeptLogs):
			return keptlogs.Answer{}, errors.ErrUnsupported
		default:
			body, _ := json.Marshal(r) // the type always marshals
			return decodeIfServed[keptlogs.Answer](c.do(ctx, http.MethodPost, keptlogs.Path, nil, bytes.NewReader(body)))
		}
	}
}
