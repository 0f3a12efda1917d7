package vm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// The guest has a third of the remaining grace period for its sync, because the save needs the rest.
const (
	longestFlush = time.Minute
	// defaultFlush applies if Nomad stops the VM. It does not tell the grace period.
	defaultFlush = 5 * time.Second
)

// flushGuest makes a running guest write its cache to its disks, because a saved memory may not fit later. It does not
// freeze the file systems: the guest would resume frozen if the thaw failed.
func (v *VM) flushGuest(ctx context.Context, q *qmp) error {
	type device struct {
		Filename string
		Open     bool `json:"frontend-open"`
	}
	var devices []device
	if err := q.run("query-chardev", nil, &devices); err != nil {
		return err
	}
	if !slices.ContainsFunc(devices, func(d device) bool {
		return d.Open && strings.Contains(d.Filename, vmspec.GuestAgent)
	}) {
		return errors.New("no guest agent runs: install qemu-guest-agent in the VM")
	}
	limit := defaultFlush
	if v.record.Deadline != nil {
		if deadline := v.record.Deadline(); !deadline.IsZero() {
			limit = min(max(time.Until(deadline)/3, 0), longestFlush)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	done := make(chan error, 1)
	go func() { // guestCommand goes on after the timeout, to kill the command
		code, err := guestCommand(ctx, v.path(vmspec.GuestAgent), []string{"sync"}, nil, nil, io.Discard, io.Discard)
		if code != 0 {
			err = fmt.Errorf("sync has ended with exit code %d", code)
		}
		done <- err
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("sync took more than %s: raise terminationGracePeriodSeconds", limit.Round(time.Millisecond))
	}
}
