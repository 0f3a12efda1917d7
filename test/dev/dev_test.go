// Package dev tests the first steps of a user: getting the programs, and `nomad-kubelet dev`. The tests need root and
// the programs in bin/ (make programs).
package dev

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// root is the repository.
var root string

func TestMain(m *testing.M) {
	var err error
	if root, err = filepath.Abs("../.."); err == nil {
		opts := devcluster.Options{Dir: root, Clients: 1, Services: true}
		err = devcluster.Prerequisites(context.Background(), opts, true, os.Stdout)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "dev:", err)
		os.Exit(1)
	}
	os.Exit(m.Run())
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// shell runs scripts in an empty directory outside the checkout.
type shell struct {
	t   *testing.T
	dir string
	env []string
}

// newShell returns a shell that finds the programs in bin before all others.
func newShell(t *testing.T, bin string) *shell {
	dir, err := os.MkdirTemp("", "nkdev") // t.TempDir is too long for sockets
	must(t, err)
	t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
	return &shell{t, dir, append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"), "KUBECONFIG="+dir+"/.dev/kubeconfig")}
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
	out = regexp.MustCompile(`\n(exit status 1|make.*\*\*\*.*)`).ReplaceAllString(out, "")
	if err == nil || strings.Contains(out, "\n") || !regexp.MustCompile(want).MatchString(out) {
		s.t.Errorf("%s: got error %v, want one line with %q:\n%s", script, err, want, out)
	}
}

// await runs a script until it succeeds and its output matches a regular expression.
func (s *shell) await(script, want string) {
	s.t.Helper()
	for deadline := time.Now().Add(90 * time.Second); ; time.Sleep(250 * time.Millisecond) {
		out, err := s.try(script)
		if err == nil && regexp.MustCompile(want).MatchString(out) {
			return
		}
		if time.Now().After(deadline) {
			s.t.Fatalf("%s: got error %v, want %q:\n%s", script, err, want, out)
		}
	}
}

// downAtEnd stops the cluster in .dev when the test ends.
func (s *shell) downAtEnd() {
	s.t.Cleanup(func() {
		if s.t.Failed() {
			out, _ := s.try("tail -n 15 .dev/logs/*{nomad,proxy,dns}*.log; kubectl --kubeconfig .dev/kubeconfig describe pods")
			s.t.Log(out)
		}
		s.run("nomad-kubelet dev down")
	})
}

// commands returns the commands in a section of docs/dev-agent.md, without sudo.
func commands(t *testing.T, heading string) []string {
	page, err := os.ReadFile(root + "/docs/dev-agent.md")
	must(t, err)
	_, section, _ := strings.Cut(string(page), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	lines := regexp.MustCompile(`(?m)^ {4}.*$`).FindAllString(strings.ReplaceAll(section, "sudo ", ""), -1)
	if len(lines) == 0 {
		t.Fatalf("section %q has no commands", heading)
	}
	return lines
}

// follow runs the commands of a section of docs/dev-agent.md as one script.
func (s *shell) follow(heading string) string {
	s.t.Helper()
	return s.run(strings.Join(commands(s.t, heading), "\n"))
}
