package agents

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// The agent ends the stream of container states after one slow write, and keeps the connection.
func TestEndedStreamClosesConnection(t *testing.T) {
	agent := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "\n") // an empty list
	}))
	defer agent.Close()
	closed := make(chan struct{})
	c := &connection{
		close: func() error { close(closed); return nil },
		http: &http.Client{Transport: &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
			return net.Dial("tcp", agent.Listener.Addr().String())
		}}},
	}
	if err := New(nil, config.Nomad{}, nil, hclog.NewNullLogger()).followRuns(t.Context(), "client", c); err != nil {
		t.Fatal(err)
	}
	select {
	case <-closed:
	case <-time.After(5 * time.Second):
		t.Error("the connection is still open")
	}
}

// The workers of package pods send volumes. One unreachable agent must not occupy them all.
func TestWriteVolumesDoesNotWait(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), connectTimeout/2)
	defer cancel()
	err := New(nil, config.Nomad{}, nil, hclog.NewNullLogger()).WriteVolumes(ctx, Pod{Client: "client"}, nil)
	if err == nil || ctx.Err() != nil {
		t.Errorf("got error %v, want an immediate one", err)
	}
}
