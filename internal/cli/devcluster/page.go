package devcluster

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

// userEnv returns an environment in which kubectl, nomad and helm connect to the cluster.
func (c *Cluster) userEnv() []string {
	env := append(cleanEnv(),
		"KUBECONFIG="+c.KubeconfigFile(), "NOMAD_ADDR="+c.NomadAddress(), "NOMAD_CLI_SHOW_HINTS=false")
	if token, err := os.ReadFile(c.ManagementTokenFile()); err == nil {
		env = append(env, "NOMAD_TOKEN="+strings.TrimSpace(string(token)))
	}
	return env
}

// RunPage runs the commands of a Markdown file: each indented line that starts with kubectl, nomad or helm.
// The file's path is relative to the repository root. If a command fails, the error contains the output.
func (c *Cluster) RunPage(ctx context.Context, root, page string) error {
	text, err := os.ReadFile(filepath.Join(root, page))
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
	cmd.Dir, cmd.Env = root, append(c.userEnv(), "PATH="+c.opts.BinDir+":"+os.Getenv("PATH"))
	cmd.WaitDelay = time.Second
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", page, err, out)
	}
	return nil
}
