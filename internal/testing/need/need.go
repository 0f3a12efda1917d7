// Package need decides what happens to a test that needs root, or a program that is not part of this module.
//
// With -short, such a test is skipped. Otherwise it is skipped if its prerequisite is missing. If TEST_EVERYTHING is
// set, as by the test targets of make, it fails instead. Only then may a test install packages or start a cluster.
package need

import (
	"fmt"
	"os"
	"os/exec"
	"testing"
)

// Everything reports whether the user allows tests to change the machine.
func Everything() bool { return os.Getenv("TEST_EVERYTHING") != "" }

const permission = "TEST_EVERYTHING=1, because it changes the machine (see CONTRIBUTING.md)"

// Machine is for a test that installs packages or starts a cluster.
func Machine(t testing.TB) {
	t.Helper()
	That(t, Everything(), permission)
	Root(t)
}

// MachineForMain is [Machine] for a whole package. Call it first in TestMain.
func MachineForMain() {
	if !Everything() {
		fmt.Println("skipped: this package needs " + permission)
		os.Exit(0)
	}
}

// That ends the test unless a prerequisite is present.
func That(t testing.TB, present bool, what string) {
	t.Helper()
	switch {
	case testing.Short():
		t.Skip("not with -short: needs " + what)
	case present:
	case Everything():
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
