package controller

import (
	"context"
	"time"

	"golang.org/x/time/rate"
	"k8s.io/client-go/tools/cache"
)

const (
	// passInterval and passBurst limit the rate of reconcile passes: one pass per passInterval on average, and up to
	// passBurst passes without a delay.
	passInterval = 200 * time.Millisecond
	passBurst    = 3
	// retryInterval is the time between a failed pass and the next one.
	retryInterval = 2 * time.Second
)

// trigger wakes [runLoop], so that it reconciles again.
type trigger chan struct{}

// newTrigger returns a trigger that has already fired, so that [runLoop] reconciles once at its start.
func newTrigger() trigger {
	t := make(trigger, 1)
	t.fire()
	return t
}

// fire requests a reconcile pass, and never blocks. If a pass is running, another one follows it.
func (t trigger) fire() {
	select {
	case t <- struct{}{}:
	default:
	}
}

// watch fires the trigger for each event of the informers.
func (t trigger) watch(informers ...cache.SharedInformer) error {
	for _, i := range informers {
		_, err := i.AddEventHandler(cache.ResourceEventHandlerFuncs{
			AddFunc: func(any) { t.fire() }, UpdateFunc: func(any, any) { t.fire() }, DeleteFunc: func(any) { t.fire() },
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// runLoop runs a reconcile function repeatedly, until ctx ends. These events start a run:
//   - The trigger fires.
//   - The previous run asked for another run at a certain time, and that time has come.
//   - The previous run failed, and retryInterval has passed.
//
// Each run must check everything, because runLoop can merge several triggers.
func runLoop(ctx context.Context, t trigger, pass func(context.Context) (next time.Time, err error)) {
	limiter := rate.NewLimiter(rate.Every(passInterval), passBurst)
	var timer <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-t:
		case <-timer:
		}
		if limiter.Wait(ctx) != nil {
			return
		}
		next, err := pass(ctx)
		timer = nil
		switch {
		case err != nil:
			timer = time.After(retryInterval)
		case !next.IsZero():
			timer = time.After(time.Until(next))
		}
	}
}

// allowance limits how often one pass does something for each namespace. The zero value has no limit.
type allowance struct {
	each int
	used map[string]int
	// exceeded reports whether work is left for another pass.
	exceeded bool
}

func (a *allowance) take(namespace string) bool {
	if a.each > 0 && a.used[namespace] == a.each {
		a.exceeded = true
		return false
	}
	if a.used == nil {
		a.used = map[string]int{}
	}
	a.used[namespace]++
	return true
}
