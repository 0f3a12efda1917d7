package agents

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// SetReserve changes the [agentapi.Disks.Reserve] of an agent that has reported one.
func (a *Agents) SetReserve(ctx context.Context, client string, reserve agentapi.Amount) error {
	body, _ := json.Marshal(reserve) // the type always marshals
	return a.discard(a.do(ctx, client, http.MethodPut, agentapi.ReservePath, nil, bytes.NewReader(body)))
}
