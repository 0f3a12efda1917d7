package agents

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/imageapi"
)

// Wish asks a client to pull images. The call fails at once if the agent is not connected.
func (a *Agents) Wish(ctx context.Context, client string, wish imageapi.Wish) error {
	if err := a.connected(client); err != nil {
		return err
	}
	body, _ := json.Marshal(wish) // the type always marshals
	return a.discard(a.do(ctx, client, http.MethodPost, imageapi.WishPath, nil, bytes.NewReader(body)))
}

// followImages calls [Agents.Images] until the connection ends.
func (a *Agents) followImages(ctx context.Context, client string, c *connection) {
	if a.Images == nil {
		return
	}
	body, err := c.do(ctx, http.MethodGet, imageapi.ListPath, nil, nil)
	if err != nil {
		return // an older agent, or the end of the connection
	}
	defer body.Close()
	for stream := json.NewDecoder(body); ; {
		var images imageapi.Inventory
		if stream.Decode(&images) != nil {
			return
		}
		a.Images(client, images)
	}
}
