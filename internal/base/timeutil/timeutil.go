// Package timeutil has a sleep that a context can interrupt.
package timeutil

import (
	"context"
	"time"
)

// Sleep waits for d, or until ctx ends. It reports whether ctx is still active.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
