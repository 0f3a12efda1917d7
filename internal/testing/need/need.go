// Package need decides what happens to a test that needs root, or a program that is not part of this module.
//
// With -short, such a test is skipped. Otherwise it is skipped if its prerequisite is missing. If TEST_EVERYTHING is
// set, as by make test, it fails instead.
package need

import (
	"os"
	"os/exec"
	"testing"
)

// That ends the test unless a prerequisite is present.
func That(t testing.TB, present bool, what string) {
	t.Helper()
	switch {
	case testing.Short():
		t.Skip("not with -short: needs " + what)
	case present:
	case os.Getenv("TEST_EVERYTHING") != "":
		t.Fatal("needs " + what)
	default:
		t.Skip("needs " + what)
	}
}

// Root needs the user root.
func Root(t testing.TB) {
	t.Helper()
	That(t, os.Geteuid() == 0, "root")
}

// Programs needs programs. Each name is a path, or is on PATH.
func Programs(t testing.TB, names ...string) {
	t.Helper()
	for _, name := range names {
		_, err := exec.LookPath(name)
		That(t, err == nil, name)
	}
}

// File needs a file or a device.
func File(t testing.TB, path string) {
	t.Helper()
	_, err := os.Stat(path)
	That(t, err == nil, path)
}
