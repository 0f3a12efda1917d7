package testbed

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// Kubectl runs kubectl with an input, as the administrator of a cluster. The output includes stderr.
func Kubectl(ctx context.Context, c *devcluster.Cluster, stdin string, args ...string) (string, error) {
	path, err := c.Program("kubectl")
	if err != nil {
		return "", err
	}
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Env, cmd.Stdin = append(os.Environ(), "KUBECONFIG="+c.KubeconfigFile()), strings.NewReader(stdin)
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("kubectl %s: %w", strings.Join(args, " "), err)
	}
	return string(out), err
}

// MustKubectl is [Kubectl] for a command that must succeed. It applies -patience to --timeout, and also works in a
// cleanup.
func MustKubectl(tb testing.TB, c *devcluster.Cluster, stdin string, args ...string) string {
	tb.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Patient(10*time.Minute))
	defer cancel()
	out, err := Kubectl(ctx, c, stdin, patientArgs(args)...)
	if err != nil {
		tb.Fatalf("%v\n%s", err, out)
	}
	return out
}

func patientArgs(args []string) []string {
	args = slices.Clone(args)
	for i, arg := range args {
		value, found := strings.CutPrefix(arg, "--timeout=")
		if limit, err := time.ParseDuration(value); found && err == nil {
			args[i] = "--timeout=" + Patient(limit).String()
		}
	}
	return args
}
