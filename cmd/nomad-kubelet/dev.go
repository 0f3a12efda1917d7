package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/devcluster"
)

// newDevCommand returns the commands for a local cluster, for development and tests.
func newDevCommand() *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run Kubernetes, Nomad and nomad-kubelet on this machine",
		Long: `Run a local cluster for development: etcd, kube-apiserver, kube-controller-manager,
kube-scheduler, a Docker engine (unless one is running), a Nomad agent, and
nomad-kubelet. The programs come from --bin-dir, the directory of this program, or
PATH. The command does not download or build anything.

--dir contains the state, the logs and the kubeconfig. The command requires root.`,
	}
	cmd.PersistentFlags().StringVar(&dir, "dir", ".dev", "state directory")
	cmd.AddCommand(newDevUpCommand(&dir), newDevDownCommand(&dir), newDevStatusCommand(&dir), newDevDemoCommand(&dir))
	return cmd
}

func newDevUpCommand(dir *string) *cobra.Command {
	opts := devcluster.Options{}
	cmd := &cobra.Command{
		Use:   "up",
		Short: "Start all components that are not running",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cmd.SilenceUsage = true
			opts.Dir, opts.Out = *dir, cmd.OutOrStdout()
			c, err := devcluster.Up(cmd.Context(), opts)
			if c != nil && err != nil {
				return fmt.Errorf("%w\nThe other components are still running. To stop them, run nomad-kubelet dev down", err)
			}
			if err != nil {
				return err
			}
			fmt.Fprintf(cmd.OutOrStdout(), "\n%s", c.Hints())
			return nil
		},
	}
	addDevFlags(cmd, &opts)
	return cmd
}

// newDevDemoCommand returns the command that `make demo` runs.
func newDevDemoCommand(dir *string) *cobra.Command {
	opts := devcluster.Options{}
	examples := "examples"
	cmd := &cobra.Command{
		Use:    "demo",
		Short:  "Start everything and run the examples hello and vm",
		Args:   cobra.NoArgs,
		Hidden: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cmd.SilenceUsage = true
			opts.Dir, opts.Out = *dir, cmd.OutOrStdout()
			return devcluster.Demo(cmd.Context(), opts, examples)
		},
	}
	addDevFlags(cmd, &opts)
	cmd.Flags().StringVar(&examples, "examples", examples, "directory of the examples")
	return cmd
}

func addDevFlags(cmd *cobra.Command, opts *devcluster.Options) {
	f := cmd.Flags()
	f.StringVar(&opts.Kubeconfig, "kubeconfig", "", "use this cluster instead of starting a control plane")
	f.StringVar(&opts.NomadAddress, "nomad-address", "", "use this Nomad instead of starting an agent")
	f.StringVar(&opts.NomadTokenFile, "nomad-token-file", "", "file with the token for --nomad-address")
	f.StringVar(&opts.BinDir, "bin-dir", "", "directory searched for programs before PATH")
	f.IntVar(&opts.PortBase, "port-base", devcluster.DefaultPortBase, "first of 20 loopback ports")
	f.BoolVar(&opts.MockRuntime, "mock", false, "add the RuntimeClass nomad-mock, which simulates pods")
	f.BoolVar(&opts.VMImage, "vm-image", false, "build and install the disk image of examples/vm")
	f.BoolVar(&opts.PodNetwork, "pod-network", false,
		"add a Kubernetes node in a network namespace, and connect it and Nomad with a pod network")
	f.BoolVar(&opts.NoNomadKubelet, "no-nomad-kubelet", false, "start everything except nomad-kubelet")
}

func newDevDownCommand(dir *string) *cobra.Command {
	return &cobra.Command{
		Use:   "down",
		Short: "Stop all components, and delete everything except the cache and the logs",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cmd.SilenceUsage = true
			c, err := devcluster.Open(*dir)
			if errors.Is(err, os.ErrNotExist) {
				fmt.Fprintf(cmd.OutOrStdout(), "Nothing is running in %s.\n", *dir)
				return nil
			}
			if err != nil {
				return err
			}
			c.SetOutput(cmd.OutOrStdout())
			return c.Down(cmd.Context())
		},
	}
}

func newDevStatusCommand(dir *string) *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show the components and their health",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cmd.SilenceUsage = true
			c, err := devcluster.Open(*dir)
			if errors.Is(err, os.ErrNotExist) {
				return fmt.Errorf("nothing is running in %s: run nomad-kubelet dev up", *dir)
			}
			if err != nil {
				return err
			}
			return c.Status(cmd.Context(), cmd.OutOrStdout())
		},
	}
}
