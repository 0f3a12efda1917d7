// Package speed has the upper limits of time that a test measures on its way. They hold only on an idle machine. So CI
// logs the times, and `make test-speed` compares them, by setting TEST_SPEED.
package speed

import (
	"os"
	"testing"
	"time"
)

// AtMost logs how long something took. With TEST_SPEED, the test fails if that is above the limit.
func AtMost(t testing.TB, what string, took, limit time.Duration) {
	t.Helper()
	report := t.Logf
	if took > limit && os.Getenv("TEST_SPEED") != "" {
		report = t.Errorf
	}
	report("%s: %s, with a limit of %s", what, took.Round(time.Millisecond), limit)
}
