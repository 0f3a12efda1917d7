//go:build !nodev

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/cmdtree"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcontainer"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devspec"
)

// newDevCommand returns the commands for a local cluster, for development and tests.
func newDevCommand() *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:   "dev",
		Short: devSummary,
		Long: `Run a local cluster for development: etcd, kube-apiserver, kube-controller-manager,
kube-scheduler, kube-proxy, CoreDNS, a Docker engine, a Nomad agent, and
nomad-kubelet. --dir contains its state and its kubeconfig.

With --container, the cluster runs in one container. That needs only Docker.

Otherwise, it runs on this machine, which needs Linux and root. The programs come
from --bin-dir, the directory of this program, or PATH. If Nomad, Kubernetes or
CoreDNS is missing, the command downloads it from conda-forge with micromamba, mamba
or conda. If etcd is missing, the command builds it with Go.`,
	}
	cmd.PersistentFlags().StringVar(&dir, "dir", ".dev", "state directory")
	cmd.AddCommand(cmdtree.CleansUp(newDevUpCommand(&dir)), cmdtree.CleansUp(newDevDemoCommand(&dir)))
	cmd.AddCommand(newDevDownCommand(&dir), newDevStatusCommand(&dir))
	cmd.AddCommand(newDevClientCommand(&dir), newDevLoadCommand(&dir), newDevImageCommand(&dir))
	cmd.AddCommand(cmdtree.CleansUp(newDevRunCommand(&dir)), newDevLogsCommand(&dir))
	cmd.AddCommand(linuxDevCommands(&dir)...)
	return cmd
}

// devCluster is a cluster that has been started, on this machine or in a container.
type devCluster interface {
	status(ctx context.Context) (devspec.Status, error)
	// Hints returns shell commands with which a user can access the cluster.
	Hints() string
	// client runs an action of dev client.
	client(ctx context.Context, action clientAction, name string) error
	// load loads the output of docker save.
	load(ctx context.Context, archive io.Reader) error
	down(ctx context.Context) error
}

// errNoCluster means that a state directory has no cluster.
var errNoCluster = errors.New("nothing is running")

// openDev returns the cluster of a state directory.
func openDev(cmd *cobra.Command, dir string) (devCluster, error) {
	if devcontainer.Has(dir) {
		return openContainer(cmd, dir)
	}
	c, err := openLocal(dir, cmd.OutOrStdout())
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("%w in %s: run nomad-kubelet dev up", errNoCluster, dir)
	}
	return c, err
}

func newDevDownCommand(dir *string) *cobra.Command {
	var container bool
	cmd := &cobra.Command{
		Use:   "down",
		Short: "Stop all components, and delete everything except the cache and the logs",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			open := openDev
			if container {
				open = openContainer
			}
			c, err := open(cmd, *dir)
			if errors.Is(err, errNoCluster) {
				fmt.Fprintf(cmd.OutOrStdout(), "Nothing is running in %s. "+
					"If you have deleted the directory of a cluster in a container, add --container.\n", *dir)
				return nil
			}
			if err != nil {
				return err
			}
			return c.down(cmd.Context())
		},
	}
	cmd.Flags().BoolVar(&container, "container", false, "look for the cluster in Docker, even if --dir was deleted")
	return cmd
}

func newDevStatusCommand(dir *string) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the components and their health",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := openDev(cmd, *dir)
			if err != nil {
				return err
			}
			s, err := c.status(cmd.Context())
			if err != nil {
				return err
			}
			out := cmd.OutOrStdout()
			if wantsJSON(cmd) {
				e := json.NewEncoder(out)
				e.SetIndent("", "  ")
				return errors.Join(e.Encode(s), s.Err())
			}
			if s.WriteText(out); !s.Healthy {
				return s.Err()
			}
			fmt.Fprintln(out)
			if s.Container != "" {
				fmt.Fprint(out, devspec.NoServicesHint(s.NoServices))
			}
			fmt.Fprint(out, c.Hints())
			return nil
		},
	}
	outputFlag(cmd)
	return cmd
}

// clientAction is a subcommand of dev client. result is the client's state after it.
type clientAction struct{ name, summary, result string }

var clientActions = []clientAction{
	{"stop", "Shut the machine down in order", "off"},
	{"kill", "End all processes of the machine, like a power failure", "off"},
	{"cut", "Drop all packets of the machine, which keeps running", "cut off"},
	{"start", "Boot the machine, or connect it again", "ready"},
	{"restart", "Reboot the machine", "ready"},
}

func newDevClientCommand(dir *string) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "client",
		Short:   "Stop, kill, cut off or restart a client of dev up --clients",
		Example: "  nomad-kubelet dev client cut client-2\n  nomad-kubelet dev client start client-2",
	}
	for _, action := range clientActions {
		cmd.AddCommand(&cobra.Command{
			Use:   action.name + " CLIENT",
			Short: action.summary,
			Args:  cobra.ExactArgs(1),
			RunE: func(cmd *cobra.Command, args []string) error {
				c, err := openDev(cmd, *dir)
				if err != nil {
					return err
				}
				return c.client(cmd.Context(), action, args[0])
			},
		})
	}
	return cmd
}

func newDevLoadCommand(dir *string) *cobra.Command {
	return &cobra.Command{
		Use:   "load IMAGE|ARCHIVE...",
		Short: "Load images of your Docker, or archives from docker save, into all clients",
		Long: `Load images of your Docker, or archives from docker save, into all clients.

An argument is an archive if such a file exists. The argument - is the standard input.`,
		Example: "  nomad-kubelet dev load app:1\n  nomad-kubelet dev load app.tar",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := openDev(cmd, *dir)
			if err != nil {
				return err
			}
			for _, source := range args {
				if err := loadImages(cmd, c, source); err != nil {
					return err
				}
			}
			return nil
		},
	}
}

// loadImages loads one argument of dev load.
func loadImages(cmd *cobra.Command, c devCluster, source string) error {
	load := func(archive io.Reader) error { return c.load(cmd.Context(), archive) }
	if source == "-" {
		return load(cmd.InOrStdin())
	}
	info, err := os.Stat(source)
	if (err != nil || info.IsDir()) && !filepath.IsAbs(source) && !strings.HasSuffix(source, ".tar") {
		return devcontainer.Save(cmd.Context(), source, load)
	}
	file, err := os.Open(source)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := load(file); err != nil {
		return fmt.Errorf("the file %s: %w", source, err)
	}
	return nil
}
