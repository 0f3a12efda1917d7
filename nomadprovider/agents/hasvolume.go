package agents

import (
	"context"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// HasVolume reports whether a client has a local volume. It fails if the client's disk is missing.
func (a *Agents) HasVolume(ctx context.Context, client, name string) (bool, error) {
	stream, err := a.DialTransfer(ctx, client)
	if err != nil {
		return false, err
	}
	conn := volumeapi.NewConn(ctx, stream, "")
	defer conn.Close()
	order := volumeapi.Order{Action: volumeapi.Inspect, Volume: name, Brief: true}
	if err := conn.Send(volumeapi.Message{Order: &order}); err != nil {
		return false, err
	}
	r, err := conn.Wait()
	return r.Exists, err
}
