package e2e

import (
	"context"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// A userShell runs scripts in a new home directory, with the function vm.
type userShell struct {
	t            *testing.T
	home, prefix string
}

func shellOf(t *testing.T, c *devcluster.Cluster) userShell {
	exports := strings.Join(regexp.MustCompile(`(?m)^export .*$`).FindAllString(c.Hints(), -1), "\n")
	return userShell{t, t.TempDir(), exports + "\nexport HOME=$PWD; vm() { nomad-kubelet vm \"$@\"; }\n"}
}

func (s userShell) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), patient(6*time.Minute))
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-ec", s.prefix+script)
	cmd.Dir, cmd.WaitDelay = s.home, 10*time.Second
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// do runs a script once. It must succeed, and its output must match a pattern.
func (s userShell) do(script, want string) string {
	s.t.Helper()
	out, err := s.try(script)
	if s.t.Logf("$ %s\n%s", script, out); err != nil || !regexp.MustCompile(want).MatchString(out) {
		s.t.Fatalf("want success, and an output that matches %q (error: %v)", want, err)
	}
	return out
}

// await is like do, but repeats the script.
func (s userShell) await(script, want string) string {
	s.t.Helper()
	return testbed.Expect(s.t, time.Minute, s.try, script, want)
}
