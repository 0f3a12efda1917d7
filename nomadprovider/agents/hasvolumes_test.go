package agents

import (
	"encoding/json"
	"errors"
	"net"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

func TestHasVolumes(t *testing.T) {
	for name, c := range map[string]struct {
		listing volumeapi.Listing
		failure string
		want    bool
		wantErr error
	}{
		"empty":        {},
		"a volume":     {listing: volumeapi.Listing{Volumes: []volumeapi.Stored{{Volume: "pvc-1"}}}, want: true},
		"missing disk": {listing: volumeapi.Listing{Refusal: "the disk is not mounted"}, want: true},
		"old agent":    {failure: `the agent does not know the action "enumerate": upgrade it`, wantErr: errors.ErrUnsupported},
	} {
		own, other := net.Pipe()
		go func() {
			agent := volumeapi.NewConn(t.Context(), other, "")
			if _, _ = agent.Next(); c.failure != "" {
				_ = agent.Send(volumeapi.Message{Error: c.failure})
				return
			}
			_ = agent.Send(volumeapi.Message{Ready: true})
			_ = json.NewEncoder(agent).Encode(c.listing)
		}()
		if got, err := hasVolumes(volumeapi.NewConn(t.Context(), own, "")); got != c.want || !errors.Is(err, c.wantErr) {
			t.Errorf("%s: got %v, %v", name, got, err)
		}
	}
}
