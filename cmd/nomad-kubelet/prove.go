//go:build linux && !nodev

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcontainer"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/prove"
)

func newDevProveCommand(dir *string) *cobra.Command {
	var opts prove.Options
	var container bool
	var image devcontainer.Image
	cmd := &cobra.Command{
		Use:   "prove NOMAD_PROGRAM",
		Short: "Try what nomad-kubelet relies on with your version of Nomad, in a throwaway cluster",
		Long: `Try what nomad-kubelet relies on with your version of Nomad, in a throwaway cluster.

The command starts a cluster with two clients, each with its own Docker and Nomad.
It runs the thorough test, restarts Docker and Nomad, drains and reboots a client,
and lets Nomad stop a VM. It then removes the cluster, also after Ctrl-C. The logs
and the result as JSON stay in the directory prove/logs of --dir.

Without downloads, the command takes at most ten minutes. It requires root, or
Docker and --container. The exit code is 1 if a probe fails. A probe that cannot run
on this machine is unknown.`,
		Example: "  sudo nomad-kubelet dev prove /usr/bin/nomad",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			// Neither a closed terminal nor a closed pipe may keep the command from removing its cluster.
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGHUP)
			defer stop()
			signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
			if container {
				image.Nomad, image.BinDir, image.CacheDir = args[0], opts.BinDir, filepath.Join(*dir, "cache")
				return proveInContainer(ctx, cmd, *dir, image, opts)
			}
			if err := refuseImageFlags(cmd); err != nil {
				return err
			}
			opts.Nomad, opts.DevDir, opts.Version, opts.Progress = args[0], *dir, version, cmd.ErrOrStderr()
			result, err := prove.Run(ctx, opts)
			if result == nil {
				return err
			}
			write := result.WriteText
			if cmd.Flag("output").Value.String() == "json" {
				write = result.WriteJSON
			}
			return errors.Join(write(cmd.OutOrStdout()), err, result.Err())
		},
	}
	outputFlag(cmd)
	f := cmd.Flags()
	f.StringVar(&opts.BinDir, "bin-dir", "", "directory searched for the other programs before PATH")
	f.IntVar(&opts.PortBase, "port-base", prove.DefaultPortBase, "first of 20 loopback ports")
	f.DurationVar(&opts.Timeout, "timeout", thoroughTimeout, "time limit of each probe")
	f.StringSliceVar(&opts.Only, "only", nil, "run only the probes with these names")
	f.BoolVar(&container, "container", false, "run the cluster in one container; needs Docker, but no root")
	addBuildArgFlag(cmd, &image)
	return cmd
}

// proveInContainer runs the same command in a container, whose image has the user's Nomad.
func proveInContainer(
	ctx context.Context, cmd *cobra.Command, dir string, image devcontainer.Image, opts prove.Options,
) (err error) {
	if image.Nomad, err = exec.LookPath(image.Nomad); err != nil && !errors.Is(err, exec.ErrDot) {
		return fmt.Errorf("%w: name the nomad program", err)
	}
	args := []string{
		"prove", "/usr/local/bin/nomad", "--output=" + cmd.Flag("output").Value.String(),
		"--timeout=" + opts.Timeout.String(), "--only=" + strings.Join(opts.Only, ","),
	}
	once := devcontainer.Once{Args: args, Dir: dir, Image: image, Stdout: cmd.OutOrStdout(), Stderr: cmd.ErrOrStderr()}
	if err = once.Run(ctx); errors.Is(err, devcontainer.ErrFailed) {
		return fmt.Errorf("%w: see above, and the logs in %s", err, filepath.Join(dir, "prove", "logs"))
	}
	return err
}
