package pod

import (
	"encoding/json"
	"io"
	"time"

	"golang.org/x/sys/unix"
)

// mostSlew is the largest shift that the kernel spreads over time, as ntpd has it. That takes about four minutes.
const mostSlew = 128 * time.Millisecond

// shiftClock implements guestapi.OpClock. A small shift replaces what is left of the last one.
func shiftClock(out io.Writer, shift time.Duration) error {
	change := unix.Timex{Modes: unix.ADJ_OFFSET_SINGLESHOT, Offset: shift.Microseconds()}
	if shift.Abs() > mostSlew {
		change = unix.Timex{Modes: unix.ADJ_SETOFFSET, Time: unix.NsecToTimeval(shift.Nanoseconds())}
	}
	if _, err := unix.Adjtimex(&change); err != nil {
		return err
	}
	return json.NewEncoder(out).Encode(time.Now())
}
