package election

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// retryDelay is the pause after an error or after the loss of leadership.
const retryDelay = time.Second

// Election runs a function while this process is the leader. Set the fields, then call
// Run.
type Election struct {
	Kube kubernetes.Interface
	Log  hclog.Logger
	// Config names the Lease.
	Config config.LeaderElection
	// OnOtherLeader, if set, is called when another process becomes the leader.
	OnOtherLeader func(leader string)
}

// transient reports whether err means that the API server is unreachable or overloaded, so that a retry may succeed.
func transient(err error) bool {
	var noResponse *url.Error
	return errors.As(err, &noResponse) || apierrors.IsInternalError(err) || apierrors.IsServiceUnavailable(err) ||
		apierrors.IsServerTimeout(err) || apierrors.IsTimeout(err) || apierrors.IsTooManyRequests(err)
}

// runWithoutLease does the work of [Election.Run] if leader election is disabled. It calls the function `lead`, and
// repeats the call after each temporary error until ctx ends. It returns the result of the last call.
func (e *Election) runWithoutLease(ctx context.Context, lead func(context.Context) error) error {
	for {
		err := lead(ctx)
		if err == nil || ctx.Err() != nil || !transient(err) {
			return err
		}
		e.Log.Warn("API server failed, retrying", "error", err)
		timeutil.Sleep(ctx, retryDelay)
	}
}

// Run calls the function `lead` each time this process becomes the leader. When the process loses the Lease, Run
// cancels the function's context, and tries to become the leader again. If the function fails with a permanent error,
// Run returns that error. When ctx ends, Run returns nil.
//
// If the leader fails, another process takes over within the lease duration plus one retry period (about a
// second). If the leader shuts down normally, another process takes over at the next retry.
//
// If the election is disabled, Run calls lead at once.
func (e *Election) Run(ctx context.Context, lead func(context.Context) error) error {
	if e.Config.Disabled {
		return e.runWithoutLease(ctx, lead)
	}
	host, err := os.Hostname()
	if err != nil {
		return fmt.Errorf("get the hostname: %w", err)
	}
	identity := host + "_" + string(uuid.NewUUID())
	lock, err := resourcelock.New(resourcelock.LeasesResourceLock, e.Config.Namespace, e.Config.Name,
		e.Kube.CoreV1(), e.Kube.CoordinationV1(), resourcelock.ResourceLockConfig{Identity: identity})
	if err != nil {
		return fmt.Errorf("lease %s/%s: %w", e.Config.Namespace, e.Config.Name, err)
	}
	duration := e.Config.LeaseDuration.Duration
	for ctx.Err() == nil {
		var leadErr error
		term, cancelTerm := context.WithCancel(ctx)
		done := make(chan struct{})
		var started atomic.Bool
		elector, err := leaderelection.NewLeaderElector(leaderelection.LeaderElectionConfig{
			Lock: lock, Name: e.Config.Name, ReleaseOnCancel: true,
			// client-go's defaults are about the same fractions of the lease duration.
			LeaseDuration: duration, RenewDeadline: duration * 2 / 3, RetryPeriod: min(duration/8, time.Second),
			Callbacks: leaderelection.LeaderCallbacks{
				OnStartedLeading: func(ctx context.Context) {
					started.Store(true)
					defer close(done)
					defer cancelTerm()
					e.Log.Info("became leader", "identity", identity)
					leadErr = lead(ctx)
				},
				OnStoppedLeading: func() {},
				OnNewLeader: func(leader string) {
					if leader == identity {
						return
					}
					e.Log.Info("waiting for leadership", "leader", leader)
					if e.OnOtherLeader != nil {
						e.OnOtherLeader(leader)
					}
				},
			},
		})
		if err != nil {
			cancelTerm()
			return fmt.Errorf("leader election: %w", err)
		}
		elector.Run(term)
		cancelTerm()
		if started.Load() {
			<-done
		}
		if leadErr != nil && !transient(leadErr) {
			return leadErr
		}
		if ctx.Err() == nil {
			if leadErr == nil {
				leadErr = errors.New("the lease was not renewed in time")
			}
			e.Log.Warn("lost leadership, retrying", "error", leadErr)
			timeutil.Sleep(ctx, retryDelay)
		}
	}
	return nil
}
