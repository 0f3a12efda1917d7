package lifecycle

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/podspec"
)

// A guest that stands still for its save answers no probe, and could not run its hook at the stop.
func TestPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t)
		var still atomic.Bool
		b.exec["alive"] = func(context.Context) (int, error) {
			if time.Sleep(500 * time.Millisecond); still.Load() {
				return 1, nil
			}
			return 0, nil
		}
		name := b.start("vm", podspec.Container{Liveness: probe("alive", 1), PreStop: command("bye"), Grace: 30})
		b.expect([]string{"0 vm runs alive"})
		resume := b.Pause(t.Context(), name)
		still.Store(true)
		time.Sleep(time.Minute)
		b.expect([]string{"0 vm runs bye"})
		still.Store(false)
		resume()
		b.expect([]string{"60 vm runs alive"})

		defer b.Pause(t.Context(), name)()
		b.Stop(podruns.Allocation(name), time.Now().Add(time.Minute))
		b.expect([]string{"60 vm runs bye", "60 vm SIGTERM"})
		time.Sleep(time.Second)
	})
}
