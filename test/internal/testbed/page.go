package testbed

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

var indented = regexp.MustCompile(`(?m)^ {4}.*$`)

// Commands returns the commands in a section of a page in docs, with their indentation.
func Commands(tb testing.TB, page, heading string) []string {
	tb.Helper()
	text, err := os.ReadFile(filepath.Join(Root, "docs", page))
	Must(tb, err)
	_, section, _ := strings.Cut(string(text), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	commands := indented.FindAllString(section, -1)
	if len(commands) == 0 {
		tb.Fatalf("section %q of %s has no commands", heading, page)
	}
	return commands
}

// RunPage runs the commands of a Markdown file: each indented line that starts with kubectl, nomad or helm.
// The file's path is relative to the repository root. If a command fails, the error contains the output.
func RunPage(ctx context.Context, c *devcluster.Cluster, page string) error {
	text, err := os.ReadFile(filepath.Join(Root, page))
	if err != nil {
		return err
	}
	commands := regexp.MustCompile(`(?m)^ {4,}(kubectl|nomad|helm) .*$`).FindAllString(string(text), -1)
	if len(commands) == 0 {
		return fmt.Errorf("%s has no commands", page)
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-exc", strings.Join(commands, "\n"))
	cmd.Dir, cmd.Env = Root, append(c.UserEnv(), "PATH="+Bin+":"+os.Getenv("PATH"))
	cmd.WaitDelay = time.Second
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", page, err, out)
	}
	return nil
}
