package gvisor

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestCheck(t *testing.T) {
	for version, want := range map[string]string{
		"release-20250505.0": "", "VERSION_MISSING": "",
		"release-20240729.0": "too old", "0.0~20221219.0": "too old",
		"release-20260831.0": "gvisor-bin/gvisor_sentry", "release-20261130.0": "",
	} {
		runsc := filepath.Join(t.TempDir(), "runsc")
		script := "#!/bin/sh\necho runsc version " + version + "\necho spec: 1.1.0\n"
		if err := os.WriteFile(runsc, []byte(script), 0o755); err != nil {
			t.Fatal(err)
		}
		if version == "release-20261130.0" { // it is complete, and PATH has only a link
			link := filepath.Join(t.TempDir(), "runsc")
			err := errors.Join(os.MkdirAll(filepath.Dir(runsc)+"/gvisor-bin/gvisor_sentry", 0o755), os.Symlink(runsc, link))
			if runsc = link; err != nil {
				t.Fatal(err)
			}
		}
		err := Check(t.Context(), runsc)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got error %v, want %q", version, err, want)
		}
	}
	if err := Check(t.Context(), filepath.Join(t.TempDir(), "runsc")); err == nil {
		t.Error("got no error for a missing program")
	}
}

func TestFamily(t *testing.T) {
	const table = `UID PID PPID C TTY STIME TIME CMD
0 1 0 0 ? 10:00 0s sh
0 5 0 0 ? 10:00 0s sh
0 6 5 0 ? 10:00 0s a name
0 7 1 0 ? 10:00 0s sleep
0 8 6 0 ? 10:00 0s sleep
0 20 21
0 21 20
short`
	for pid, want := range map[string][]string{"5": {"5", "6", "8"}, "9": {"9"}, "20": {"20", "21", "20"}} {
		if got := family(table, pid); !slices.Equal(got, want) {
			t.Errorf("process %s: got %v, want %v", pid, got, want)
		}
	}
}
