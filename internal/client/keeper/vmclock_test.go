package keeper

import (
	"testing"
	"time"
)

func TestLag(t *testing.T) {
	asked := time.Unix(1e9, 0)
	for guest, want := range map[time.Duration]time.Duration{-3: 3, 0: 0, 4: 0, 10: 0, 12: -2} {
		if got := lag(asked, asked.Add(guest), asked.Add(10)); got != want {
			t.Errorf("a guest at %d with an answer at 10: got %d, want %d", guest, got, want)
		}
	}
}
