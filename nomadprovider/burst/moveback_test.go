package burst

import (
	"testing"
	"time"
)

// The pauses last hours, so test/burst covers only the first one.
func TestPauseDoubles(t *testing.T) {
	now := time.Now()
	var s moveState
	for _, hours := range []time.Duration{1, 2, 4, 8, 16, 24, 24} {
		s.newest, s.flapUntil = now, now.Add(flapWindow)
		later := now.Add(time.Minute)
		if s.flapped(now, later) || s.flapped(later, now.Add(2*flapWindow)) {
			t.Fatal("an old pod or a late burst counts as a flap")
		}
		if !s.flapped(later, later) || s.flapped(later, later) || s.pausedUntil.Sub(later) != hours*time.Hour {
			t.Fatalf("got a pause of %s, want one pause of %d hours", s.pause, hours)
		}
		now = s.pausedUntil
	}
}
