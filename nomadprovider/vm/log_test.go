package vm

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/lognotice"
)

// taskDir creates the directory of a VM's task, like Nomad.
func taskDir(t *testing.T) string {
	t.Helper()
	alloc := t.TempDir()
	if err := errors.Join(os.MkdirAll(filepath.Join(alloc, "alloc", "logs"), 0o755),
		os.MkdirAll(filepath.Join(alloc, "web", "local", ".k8s"), 0o755)); err != nil {
		t.Fatal(err)
	}
	return filepath.Join(alloc, "web")
}

var stamp = regexp.MustCompile(`(?m)^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z stdout `)

// Each run has a separate log. Nothing is copied twice, also when Nomad rotates its files or the agent restarts.
func TestConsoleLog(t *testing.T) {
	dir := t.TempDir()
	source := filepath.Join(dir, "web.stdout.")
	write := func(file int, text string) {
		t.Helper()
		f, err := os.OpenFile(source+strconv.Itoa(file), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
		if err == nil {
			_, err = f.WriteString(text)
		}
		if err := errors.Join(err, f.Close()); err != nil {
			t.Fatal(err)
		}
	}
	runs := 0
	open := func() *consoleLog {
		l := &consoleLog{source: source, state: filepath.Join(dir, "state"), begin: func() (string, error) {
			runs++
			log := filepath.Join(dir, strconv.Itoa(runs)+".log")
			return log, os.WriteFile(log, nil, 0o600)
		}}
		if err := l.resume(); err != nil {
			t.Fatal(err)
		}
		return l
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	want := func(run int, text string) {
		t.Helper()
		data, err := os.ReadFile(filepath.Join(dir, strconv.Itoa(run)+".log"))
		if got := stamp.ReplaceAllString(string(data), ""); err != nil || got != text {
			t.Errorf("run %d: %q, %v, want %q", run, got, err, text)
		}
	}
	l := open()
	must(l.copy())
	want(1, "")
	must(l.start())
	write(0, "one\r\nlogin: ")
	must(l.copy())
	want(1, "F one\r\nP login: \n")
	write(0, "root\n")
	write(1, "two\n")
	must(l.copy())
	want(1, "F one\r\nP login: \nF root\nF two\n")

	l = open() // the agent has restarted
	write(1, "last\n")
	must(l.start())
	write(1, "first\n")
	must(l.copy())
	want(1, "F one\r\nP login: \nF root\nF two\nF last\n")
	want(2, "F first\n")

	// Nomad has deleted output that was not copied.
	must(os.Remove(source + "1"))
	write(4, "later\n")
	must(l.copy())
	want(2, "F first\nF \nF "+string(lognotice.Console)+"\nF later\n")

	write(4, strings.Repeat("x", maxLog)+"\n")
	must(l.copy())
	write(4, "after\n")
	must(l.copy())
	want(2, "F \nF after\n") // the newline of the long line is a separate entry
	if info, err := os.Stat(filepath.Join(dir, "2.log.1")); err != nil || info.Size() < maxLog {
		t.Errorf("the rotated log: %v", err)
	}
}
