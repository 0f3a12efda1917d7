package guest

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

func TestLongAnswersTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		read := func(size int) (*answer, error) {
			ours, guest := net.Pipe()
			defer ours.Close()
			go func() { _, _ = guest.Write(make([]byte, size)); guest.Close() }()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			a := &answer{Conn: ours, ctx: ctx}
			_, err := io.CopyN(io.Discard, a, int64(size))
			return a, err
		}
		first, err := read(2 * shortAnswer)
		_, short := read(shortAnswer)
		_, second := read(2 * shortAnswer)
		first.end()
		third, afterwards := read(2 * shortAnswer)
		third.end()
		if errors.Join(err, short, afterwards) != nil || !errors.Is(second, context.DeadlineExceeded) {
			t.Errorf("got %v, %v, %v and %v", err, short, second, afterwards)
		}
	})
}
