package e2e

import (
	"flag"
	"slices"
	"strings"
	"testing"
	"time"
)

// The time limit of a wait only detects a hang. It is written for a test that has the machine to itself.
var patience = flag.Int("patience", 1, "multiply the time limits of waits, because other tests share the machine")

func patient(limit time.Duration) time.Duration { return limit * time.Duration(*patience) }

// strictly marks a limit that tells right from wrong behaviour, so that -patience does not change it.
func strictly(limit time.Duration) time.Duration { return limit / time.Duration(*patience) }

// patientArgs applies -patience to kubectl's --timeout.
func patientArgs(args []string) []string {
	args = slices.Clone(args)
	for i, arg := range args {
		value, found := strings.CutPrefix(arg, "--timeout=")
		if limit, err := time.ParseDuration(value); found && err == nil {
			args[i] = "--timeout=" + patient(limit).String()
		}
	}
	return args
}

// eventually polls until check returns nil, for state that cannot be watched. A slow check gets longer pauses, so that
// it leaves CPU time for what it waits for.
func eventually(t *testing.T, limit time.Duration, what string, check func() error) {
	t.Helper()
	for end := time.Now().Add(patient(limit)); ; {
		begin := time.Now()
		err := check()
		if err == nil {
			return
		}
		if begin.After(end) {
			t.Fatalf("%s: not within %s: %v", what, patient(limit), err)
		}
		time.Sleep(min(100*time.Millisecond+3*time.Since(begin), time.Second))
	}
}
