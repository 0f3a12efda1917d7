package testbed

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"regexp"
	"testing"
	"time"
)

// The time limit of a wait only detects a hang. It is written for a test that has the machine to itself.
var patience = flag.Int("patience", 1, "multiply the time limits of waits, because other tests share the machine")

// PatienceFlag returns -patience, for a test that starts its own program again.
func PatienceFlag() string { return fmt.Sprint("-patience=", *patience) }

// Patient applies -patience to a time limit.
func Patient(limit time.Duration) time.Duration { return limit * time.Duration(*patience) }

// Strictly marks a limit that tells right from wrong behaviour, so that -patience does not change it.
func Strictly(limit time.Duration) time.Duration { return limit / time.Duration(*patience) }

// Must ends the test if there is an error.
func Must(tb testing.TB, err error) {
	if tb.Helper(); err != nil {
		tb.Fatal(err)
	}
}

// Poll repeats a check until it returns nil, for state that cannot be watched. A slow check gets longer pauses, so that
// it leaves CPU time for what it waits for. The last check begins after the limit.
func Poll(ctx context.Context, limit time.Duration, check func() error) error {
	for end := time.Now().Add(Patient(limit)); ; {
		begin := time.Now()
		err := check()
		if err == nil {
			return nil
		}
		if begin.After(end) {
			return fmt.Errorf("not within %s: %w", Patient(limit), err)
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", ctx.Err(), err)
		case <-time.After(min(100*time.Millisecond+3*time.Since(begin), time.Second)):
		}
	}
}

// Eventually is [Poll] that ends the test. It also works in a cleanup.
func Eventually(tb testing.TB, limit time.Duration, what string, check func() error) {
	tb.Helper()
	if err := Poll(context.Background(), limit, check); err != nil {
		tb.Fatalf("%s: %v", what, err)
	}
}

// Await is [Eventually] for a condition without details.
func Await(tb testing.TB, limit time.Duration, what string, done func() bool) {
	tb.Helper()
	Eventually(tb, limit, what, func() error {
		if !done() {
			return errFalse
		}
		return nil
	})
}

var errFalse = errors.New("the condition is false")

// Expect runs a script until it succeeds with an output that matches a regular expression, and returns the output.
func Expect(tb testing.TB, limit time.Duration, run func(string) (string, error), script, want string) (out string) {
	tb.Helper()
	pattern := regexp.MustCompile(want)
	Eventually(tb, limit, script, func() (err error) {
		if out, err = run(script); err != nil || !pattern.MatchString(out) {
			return fmt.Errorf("got error %v, want %q:\n%s", err, want, out)
		}
		return nil
	})
	return out
}
