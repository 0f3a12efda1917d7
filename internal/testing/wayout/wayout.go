// Package wayout finds the descriptors through which a confined process could reach the files of the machine.
package wayout

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Check fails the test if the machine's root is above a descriptor of the process. proc is its directory in /proc.
func Check(t *testing.T, proc string) {
	t.Helper()
	root, err := os.Stat("/")
	all, _ := filepath.Glob(proc + "/fd/*") // the pattern is valid
	if err != nil || len(all) == 0 {
		t.Errorf("%s has no descriptors (error: %v)", proc, err)
	}
	for _, fd := range all {
		if top, err := os.Stat(fd + strings.Repeat("/..", 40)); err == nil && os.SameFile(top, root) {
			name, _ := os.ReadFile(proc + "/comm")
			target, _ := os.Readlink(fd)
			t.Errorf("%s can leave its root directory through %s, which is %s", strings.TrimSpace(string(name)), fd, target)
		}
	}
}
