package machine

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
)

func TestDerive(t *testing.T) {
	marks := [...]Marks{{}, {Saved: true}, {Suspends: true}, {Suspends: true, Saved: true}}
	for status, want := range map[monitor.Status][len(marks)]Phase{
		"prelaunch":      {Waiting, Waiting, Waiting, Waiting},
		"running":        {Running, Running, Running, Running},
		"paused":         {Paused, Paused, Saving, Saving},
		"io-error":       {DiskFull, DiskFull, DiskFull, Saving},
		"suspended":      {Asleep, Asleep, Asleep, Saving},
		"shutdown":       {Ended, Ended, Ended, Ended},
		"guest-panicked": {Ended, Ended, Ended, Ended},
		"internal-error": {Broken, Broken, Broken, Broken},
		"inmigrate":      {Paused, Paused, Paused, Paused},
		"":               {Paused, Paused, Paused, Paused},
	} {
		for i, stored := range marks {
			if got := Derive(status, stored); got != want[i] {
				t.Errorf("%q with %+v: got %q, want %q", status, stored, got, want[i])
			}
		}
	}
}

func TestOneOperationAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, end := context.WithCancel(t.Context())
		m, begun := New(ctx, Config{Process: &qemuproc.Process{Control: true}}), make(chan string, 10)
		start := time.Now()
		// Each takes a minute, unless it is cancelled, and then a second to clean up.
		begin := func(name string, rank Rank) <-chan error {
			defer synctest.Wait()
			return m.Begin(t.Context(), rank, func(ctx context.Context) error {
				begun <- fmt.Sprint(name, " ", time.Since(start))
				timeutil.Sleep(ctx, time.Minute)
				time.Sleep(time.Second)
				return ctx.Err()
			})
		}
		others := []<-chan error{begin("copy", Routine), begin("growth", Routine), begin("check", Check)}
		suspend := begin("suspend", Suspend)
		for i, result := range append(others, begin("late", Check), begin("late", Routine), begin("late", Suspend)) {
			if err := <-result; !errors.Is(err, ErrSuspended) || !m.Suspending() {
				t.Errorf("operation %d: got error %v", i, err)
			}
		}
		if err := <-suspend; err != nil || m.Suspending() {
			t.Errorf("the suspend has not ended: %v", err)
		}
		last := begin("next", Routine)
		if end(); !errors.Is(<-last, ErrEnded) {
			t.Error("an operation has outlasted its machine")
		}
		close(begun)
		for _, want := range []string{"copy 0s", "check 0s", "suspend 1s", "next 1m2s", ""} {
			if got := <-begun; got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}
	})
}

// A machine of unknown size does not start with a wrong limit.
func TestLimitsNeedSize(t *testing.T) {
	limits := Limits{Dir: diskfile.Dir(t.TempDir())}
	if l, err := limits.of(qemuproc.Parse(strings.Fields("qemu -m 1G"))); err == nil {
		t.Errorf("got %+v, want an error", l)
	}
}
