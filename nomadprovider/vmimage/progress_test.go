package vmimage

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestProgressIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got []string
		start := time.Now()
		p := &progress{pause: firstPause, events: func(_, message string) { got = append(got, message) }}
		for _, step := range []time.Duration{20 * time.Second, time.Hour} {
			stop := p.follow("", "at", func() string { return time.Since(start).String() })
			time.Sleep(step)
			stop()
		}
		if want := []string{"at: 5s", "at: 15s", "at: 40s"}; len(got) != 11 || !slices.Equal(got[:3], want) {
			t.Errorf("got %q, want 11 events that begin with %q", got, want)
		}
	})
}
