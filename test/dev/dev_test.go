// Package dev tests the first steps of a user: getting the programs, and `nomad-kubelet dev`. The tests need root and
// the programs in bin/ (make programs).
package dev

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

var root, must = testbed.Root, testbed.Must

func TestMain(m *testing.M) {
	need.MachineForMain()
	opts := devcluster.Options{Dir: root, Clients: 1, Services: true}
	if err := devcluster.Prerequisites(context.Background(), opts, true, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "dev:", err)
		os.Exit(1)
	}
	os.Exit(m.Run())
}

// shell runs scripts in the directory of a slot. A cluster that they start there ends with the test.
type shell struct {
	t    *testing.T
	slot *testbed.Slot
	dir  string
	env  []string
}

// newShell returns a shell that finds the programs in bin before all others.
func newShell(t *testing.T, bin string) *shell {
	slot := testbed.Reserve(t)
	env := append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"), "KUBECONFIG="+slot.Dir()+"/kubeconfig")
	return &shell{t, slot, slot.Home, env}
}

// portFlag returns the flag of dev up for the ports of the slot.
func (s *shell) portFlag() string {
	return fmt.Sprint(" --port-base ", s.slot.PortBase)
}

func (s *shell) command(script string) *exec.Cmd {
	cmd := exec.Command("bash", "-ec", script)
	cmd.Dir, cmd.Env = s.dir, s.env
	return cmd
}

func (s *shell) try(script string) (string, error) {
	out, err := s.command(script).CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// run runs a script that must succeed.
func (s *shell) run(script string) string {
	s.t.Helper()
	out, err := s.try(script)
	if err != nil {
		s.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

// fails runs a script that must fail with one line, which matches a regular expression.
func (s *shell) fails(script, want string) {
	s.t.Helper()
	out, err := s.try("{ " + script + "; } >/dev/null")
	out = regexp.MustCompile(`\n(exit status 1|[mM]ake.*\*\*\*.*)`).ReplaceAllString(out, "")
	if err == nil || strings.Contains(out, "\n") || !regexp.MustCompile(want).MatchString(out) {
		s.t.Errorf("%s: got error %v, want one line with %q:\n%s", script, err, want, out)
	}
}

// await runs a script until it succeeds and its output matches a regular expression.
func (s *shell) await(script, want string) {
	s.t.Helper()
	testbed.Expect(s.t, 90*time.Second, s.try, script, want)
}

// commands returns the commands in a section of a page in docs, without sudo.
func commands(t *testing.T, page, heading string) []string {
	lines := testbed.Commands(t, page, heading)
	for i, line := range lines {
		lines[i] = strings.ReplaceAll(line, "sudo ", "")
	}
	return lines
}

// follow runs the commands of a section of docs/dev/agent.md as one script.
func (s *shell) follow(heading string) string {
	s.t.Helper()
	return s.run(strings.Join(commands(s.t, "dev/agent.md", heading), "\n"))
}
