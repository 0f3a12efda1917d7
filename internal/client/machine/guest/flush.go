package guest

import (
	"context"
	"fmt"
	"syscall"
	"time"
)

// The guest has a third of the remaining grace period for its sync, because the save needs the rest.
const (
	LongestFlush = time.Minute
	// defaultFlush applies if Nomad stops the VM. It does not tell the grace period.
	defaultFlush = 5 * time.Second
)

// Flush makes a running guest write its cache to its disks, because a saved memory may not fit later. It does not
// freeze the file systems: the guest would resume frozen if the thaw failed. deadline is the end of the grace
// period, or zero.
func (g *Guest) Flush(deadline time.Time) error {
	if err := g.CheckPorts(g.machine.Context()); err != nil {
		return err
	}
	limit := defaultFlush
	if !deadline.IsZero() {
		limit = min(max(time.Until(deadline)/3, 0), LongestFlush)
	}
	ctx, cancel := context.WithTimeout(g.machine.Context(), limit)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- g.syncInGuest(ctx) }() // it can go on after the timeout, to kill the command
	select {
	case err := <-done:
		if err == nil || ctx.Err() == nil {
			return err
		}
	case <-ctx.Done():
	}
	return fmt.Errorf("sync took more than %s: raise terminationGracePeriodSeconds", limit.Round(time.Millisecond))
}

func (g *Guest) syncInGuest(ctx context.Context) error {
	// The next pod would not know that an earlier agent has left the guest frozen.
	if err := g.agent.thaw(ctx); err != nil {
		return err
	}
	w, err := g.Find(ctx)
	if err != nil {
		return err
	}
	code, err := w.Run(ctx, Process{Argv: []string{"sync"}, HangUp: int(syscall.SIGKILL)})
	if code != 0 {
		return fmt.Errorf("sync has ended with exit code %d", code)
	}
	return err
}
