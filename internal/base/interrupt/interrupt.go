// Package interrupt handles Ctrl-C and SIGTERM for a program.
package interrupt

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// Err is the cause of a context that a signal has ended. It is also a [context.Canceled].
var Err error = interrupted{}

type interrupted struct{}

func (interrupted) Error() string        { return "interrupted" }
func (interrupted) Is(target error) bool { return target == context.Canceled }

// echo is how long further signals count as the first. timeout(1), for one, signals its child and then their group.
const echo = 500 * time.Millisecond

// Forever is the patience of a program that cleans up.
const Forever time.Duration = 1<<63 - 1

var program, cancel = context.WithCancelCause(context.Background())

// Catch returns a context that ends with the first signal. The program exits if it still runs when its patience has
// passed since then, or at the second signal. Call it once, from main.
func Catch(patience time.Duration) context.Context {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	go func() {
		last := <-signals
		first, over := time.Now(), time.After(patience)
		cancel(Err)
		for again := false; !again; {
			select {
			case last = <-signals:
				again = time.Since(first) > echo
			case <-over:
				again = true
			}
		}
		os.Exit(128 + int(last.(syscall.Signal)))
	}()
	return program
}

// Await returns the result of a call that takes no context, such as a read from a terminal. After the first signal, it
// returns [Err], and leaves the call behind.
func Await[T any](call func() (T, error)) (T, error) {
	var result T
	done := make(chan error, 1)
	go func() {
		var err error
		result, err = call()
		done <- err
	}()
	select {
	case err := <-done:
		return result, err
	case <-program.Done():
		var zero T
		return zero, Err
	}
}
