package vmparts

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestOnlyIntactVirtiofsd(t *testing.T) {
	printing := func(version string) string {
		path := filepath.Join(t.TempDir(), "virtiofsd")
		if err := os.WriteFile(path, []byte("#!/bin/sh\necho '"+version+"'\n"), 0o755); err != nil {
			t.Fatal(err)
		}
		return path
	}
	inC := printing("virtiofsd version 7.2.22 (Debian 1:7.2+dfsg-7+deb12u18)\nusing FUSE kernel interface version 7.36")
	early, first, current := printing("virtiofsd backend 1.4.0"), printing("virtiofsd backend 1.5.0"), printing("virtiofsd 1.13.2")
	for _, tc := range []struct {
		names     []string
		want, err string
	}{
		{[]string{"/missing"}, "", "is missing"},
		{[]string{"/missing", inC, early}, inC, inC + " is too old"},
		{[]string{early}, early, "is too old"},
		{[]string{inC, first}, first, ""},
		{[]string{current, inC}, current, ""},
	} {
		got, err := chooseVirtiofsd(tc.names...)
		if got != tc.want || (err == nil) != (tc.err == "") || err != nil && !strings.Contains(err.Error(), tc.err) {
			t.Errorf("%q: got %q and the error %v, want %q and %q", tc.names, got, err, tc.want, tc.err)
		}
	}
}
