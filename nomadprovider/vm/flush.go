package vm

import (
	"context"
	"fmt"
	"syscall"
	"time"
)

// The guest has a third of the remaining grace period for its sync, because the save needs the rest.
const (
	longestFlush = time.Minute
	// defaultFlush applies if Nomad stops the VM. It does not tell the grace period.
	defaultFlush = 5 * time.Second
)

// flushGuest makes a running guest write its cache to its disks, because a saved memory may not fit later. It does not
// freeze the file systems: the guest would resume frozen if the thaw failed.
func (v *VM) flushGuest(p *process) error {
	if err := v.checkPorts(p.Context(), p); err != nil {
		return err
	}
	limit := defaultFlush
	if v.record.Deadline != nil {
		if deadline := v.record.Deadline(); !deadline.IsZero() {
			limit = min(max(time.Until(deadline)/3, 0), longestFlush)
		}
	}
	ctx, cancel := context.WithTimeout(p.Context(), limit)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- v.syncInGuest(ctx) }() // it can go on after the timeout, to kill the command
	select {
	case err := <-done:
		if err == nil || ctx.Err() == nil {
			return err
		}
	case <-ctx.Done():
	}
	return fmt.Errorf("sync took more than %s: raise terminationGracePeriodSeconds", limit.Round(time.Millisecond))
}

func (v *VM) syncInGuest(ctx context.Context) error {
	// The next pod would not know that an earlier agent has left the guest frozen.
	if err := v.guestAgent().thaw(ctx); err != nil {
		return err
	}
	w, err := v.way(ctx)
	if err != nil {
		return err
	}
	code, err := w.run(ctx, guestProcess{argv: []string{"sync"}, hangUp: int(syscall.SIGKILL)})
	if code != 0 {
		return fmt.Errorf("sync has ended with exit code %d", code)
	}
	return err
}
