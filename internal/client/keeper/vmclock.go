package keeper

import (
	"context"
	"encoding/json"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/guestconn"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
)

// clockPause is the time between two comparisons of the guest's clock with the client's.
const clockPause = 15 * time.Second

// followClock corrects the guest's clock until the keeper ends. By itself, a guest reads the time only at its boot, and
// in whole seconds.
func (v *vm) followClock() {
	for ; ; time.Sleep(clockPause) {
		asked := time.Now().Round(0) // the wall clock counts
		guest, err := v.shiftClock(0)
		if shift := lag(asked, guest, time.Now().Round(0)); err == nil && shift != 0 {
			_, _ = v.shiftClock(shift) // the next round tries again
		}
	}
}

// lag returns how far a clock is behind at least, if it showed guest at some moment between two times of the client.
// So a slow answer causes no correction.
func lag(asked, guest, answered time.Time) time.Duration {
	return max(asked.Sub(guest), 0) + min(answered.Sub(guest), 0)
}

func (v *vm) shiftClock(shift time.Duration) (guest time.Time, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), answerLimit)
	defer cancel()
	var out answer
	if _, err := v.do(ctx, guestapi.Request{Op: guestapi.OpClock, Shift: shift}, guestconn.Streams{Out: &out}); err != nil {
		return guest, err
	}
	err = json.Unmarshal(out, &guest)
	return guest, err
}
