// Package diskreserve keeps what the agent writes for a pod out of the space that diskPressure keeps free. No pod owns
// an unfinished image, so other pods would be evicted for it.
package diskreserve

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// interval is the pause between two looks of [Reserve.Watch].
const interval = 10 * time.Millisecond

// ErrReached is the error for a disk that has no more than its reserve.
var ErrReached = errors.New("the client's disk has no room for the image, apart from the reserve of diskPressure: " +
	"use a smaller image, or free some space")

// Reserve is what must stay available. It is zero until nomad-kubelet has sent it.
type Reserve struct {
	amount atomic.Pointer[agentapi.Amount]
}

// Set changes the reserve.
func (r *Reserve) Set(a agentapi.Amount) { r.amount.Store(&a) }

// Get returns the reserve.
func (r *Reserve) Get() agentapi.Amount {
	if a := r.amount.Load(); a != nil {
		return *a
	}
	return agentapi.Amount{}
}

// Check returns [ErrReached] a little before the file system of a directory has disk pressure.
func (r *Reserve) Check(dir string) error {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return err
	}
	below := func(available, reserve int64) bool { return available < reserve+reserve/16 }
	if a := r.Get(); below(int64(st.Bavail)*int64(st.Bsize), a.Bytes) || st.Files > 0 && below(int64(st.Ffree), a.Inodes) {
		return ErrReached
	}
	return nil
}

// Watch returns a context that ends with the error of [Reserve.Check] as its cause.
func (r *Reserve) Watch(ctx context.Context, dir string) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		for timeutil.Sleep(ctx, interval) {
			if err := r.Check(dir); err != nil {
				cancel(err)
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}
