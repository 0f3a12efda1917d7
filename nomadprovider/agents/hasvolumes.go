package agents

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// HasVolumes reports whether a client has any local volume. One whose disk is missing may have some, so it counts. It
// does not wait for the agent. The error is [errors.ErrUnsupported] if the agent is too old to tell.
func (a *Agents) HasVolumes(ctx context.Context, client string) (bool, error) {
	if !a.IsConnected(client) {
		return false, errors.New("the agent is not connected")
	}
	stream, err := a.DialTransfer(ctx, client)
	if errors.Is(err, errNoTransfers) {
		return false, errors.ErrUnsupported
	} else if err != nil {
		return false, err
	}
	conn := volumeapi.NewConn(ctx, stream, "")
	defer conn.Close()
	return hasVolumes(conn)
}

func hasVolumes(conn *volumeapi.Conn) (bool, error) {
	if err := conn.Send(volumeapi.Message{Order: &volumeapi.Order{Action: volumeapi.Enumerate}}); err != nil {
		return false, err
	}
	// Released agents have only this text for an order that is newer than they are.
	if _, err := conn.Next(); err != nil && strings.Contains(err.Error(), "does not know the action") {
		return false, errors.ErrUnsupported
	} else if err != nil {
		return false, err
	}
	const maxListing = 64 << 20
	var l volumeapi.Listing
	if err := json.NewDecoder(io.LimitReader(conn.Archive(), maxListing)).Decode(&l); err != nil {
		return false, fmt.Errorf("read the list of volumes: %w", err)
	}
	return len(l.Volumes) > 0 || l.Refusal != "", nil
}
