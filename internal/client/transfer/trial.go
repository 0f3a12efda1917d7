package transfer

import (
	"context"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// A Trial is an order whose work can be undone until its last step: [volumeapi.Suspend] or [volumeapi.Upload].
type Trial struct {
	volumeapi.Order
	// Prepared tells the leader that only the last step is left.
	Prepared func(moment time.Time) error
	// Confirmed is closed when the leader wants that step.
	Confirmed <-chan struct{}
}

// try ends the context of the trial when the leader hangs up.
func (s *Server) try(ctx context.Context, j *job) error {
	confirmed := make(chan struct{})
	go func() {
		defer j.cancel()
		if _, err := j.conn.Wait(); err == nil {
			close(confirmed)
			_, _ = j.conn.Wait()
		}
	}()
	return s.Try(ctx, Trial{j.Order, func(moment time.Time) error {
		return j.conn.Send(volumeapi.Message{Moment: &volumeapi.Moment{At: moment}})
	}, confirmed})
}
