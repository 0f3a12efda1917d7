// Package consulwatch watches data in Consul with blocking queries.
package consulwatch

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/hashicorp/consul/api"
	"golang.org/x/time/rate"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
)

const (
	// waitTime is how long Consul waits for a change before it answers a blocking query.
	waitTime = time.Minute
	// waitMargin is added to waitTime to get the timeout of a query. It allows for network delay, and for the
	// jitter that Consul adds (at most 1/16 of waitTime, agent/consul/rpc.go).
	waitMargin = waitTime/16 + 5*time.Second
	// minInterval sets the rate limit: one query per interval.
	minInterval = 100 * time.Millisecond
	// queryBurst is how many queries in a row may run without waiting for minInterval.
	queryBurst = 5
	maxBackoff = 5 * time.Second
)

var (
	// ErrPartial means that Consul omitted results that the ACL token has no permission to read.
	ErrPartial = errors.New("the token may not read all of the answer")
	// ErrNoLeader means that Consul has no leader, so the answer may be outdated.
	ErrNoLeader = errors.New("consul has no leader")
	// ErrRestart is an error that a query function can return to [Run]. Run then queries again and gets the current
	// data, without waiting for a change.
	ErrRestart = errors.New("query restarted")
)

// Run repeats a blocking query until ctx ends. It passes each answer and each error to the function `handle`, always
// from the same goroutine. The argument `changed` is false if the answer has the same index as the previous one.
func Run[T any](ctx context.Context, query func(*api.QueryOptions) (T, *api.QueryMeta, error),
	handle func(answer T, changed bool, err error)) {
	var index uint64
	backoff := minInterval
	limiter := rate.NewLimiter(rate.Every(minInterval), queryBurst)
	for limiter.Wait(ctx) == nil {
		answer, newIndex, err := once(ctx, index, query)
		switch {
		case ctx.Err() != nil:
			return
		case errors.Is(err, ErrRestart):
			index = 0
			continue
		case err != nil:
			handle(answer, false, err)
			index = 0
			timeutil.Sleep(ctx, backoff/2+rand.N(backoff))
			backoff = min(2*backoff, maxBackoff)
			continue
		case newIndex < index:
			// The index went backwards. This happens, for example, after a restore from a snapshot. Consul may never
			// reach the old index again, so start without an index.
			index = 0
			continue
		}
		handle(answer, newIndex != index || index == 0, nil)
		backoff, index = minInterval, max(newIndex, 1)
	}
}

func once[T any](ctx context.Context, index uint64,
	query func(*api.QueryOptions) (T, *api.QueryMeta, error)) (answer T, newIndex uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, waitTime+waitMargin)
	defer cancel()
	answer, meta, err := query((&api.QueryOptions{WaitIndex: index, WaitTime: waitTime}).WithContext(ctx))
	if err != nil {
		return answer, 0, err
	}
	return answer, meta.LastIndex, nil
}

// RunComplete is like [Run], with two differences:
//   - It reports an unreliable answer as an error: [ErrNoLeader] if Consul has no leader, or [ErrPartial] if Consul
//     hid results from the ACL token.
//   - It skips unchanged answers.
func RunComplete[T any](ctx context.Context, query func(*api.QueryOptions) (T, *api.QueryMeta, error),
	handle func(T, error)) {
	Run(ctx, func(q *api.QueryOptions) (T, *api.QueryMeta, error) {
		answer, meta, err := query(q)
		if err == nil && meta.QueryBackend == api.QueryBackendStreaming {
			// Consul serves blocking queries for service health from a stream (agent/rpcclient/health/health.go). A
			// streamed answer does not report a missing leader or missing permissions. So read the data again with a
			// non-blocking query, which reports both.
			answer, meta, err = query((&api.QueryOptions{}).WithContext(q.Context()))
		}
		switch {
		case err != nil:
		case !meta.KnownLeader:
			err = ErrNoLeader
		case meta.ResultsFilteredByACLs:
			err = ErrPartial
		}
		return answer, meta, err
	}, func(answer T, changed bool, err error) {
		if changed || err != nil {
			handle(answer, err)
		}
	})
}
