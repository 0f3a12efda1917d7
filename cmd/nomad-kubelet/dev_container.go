//go:build !nodev

package main

import (
	"context"
	"fmt"
	"io"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/versions"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcontainer"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devspec"
)

// containerCluster is a [devCluster] in a container. It runs the same commands there.
type containerCluster struct{ *devcontainer.Cluster }

func openContainer(cmd *cobra.Command, dir string) (devCluster, error) {
	c, err := devcontainer.Open(cmd.Context(), dir, cmd.OutOrStdout())
	return containerCluster{c}, err
}

func (c containerCluster) status(ctx context.Context) (devspec.Status, error) { return c.Status(ctx) }

func (c containerCluster) client(ctx context.Context, action clientAction, name string) error {
	return c.Run(ctx, nil, "client", action.name, "--", name)
}

func (c containerCluster) load(ctx context.Context, archive io.Reader) error {
	return c.Run(ctx, archive, "load", "-")
}

func (c containerCluster) down(ctx context.Context) error { return c.Down(ctx) }

func containerDemo(ctx context.Context, flags devFlags, examples string) (hints string, err error) {
	c, err := devcontainer.Up(ctx, flags.Options)
	if err != nil {
		return "", err
	}
	return c.Hints(), c.ShowExamples(ctx, examples)
}

func addBuildArgFlag(cmd *cobra.Command, image *devcontainer.Image) {
	cmd.Flags().StringArrayVar(&image.BuildArgs, "build-arg", nil,
		"NAME=VALUE for the Dockerfile of --container, such as DEBIAN=mirror.example.com/debian:13-slim")
}

// kubernetesVersion is the value of --kubernetes-version.
type kubernetesVersion string

func (v *kubernetesVersion) String() string { return string(*v) }
func (v *kubernetesVersion) Type() string   { return "string" }

func (v *kubernetesVersion) Set(text string) error {
	version, err := versions.ParseKubernetes(text)
	*v = kubernetesVersion(version)
	return err
}

func addKubernetesFlag(cmd *cobra.Command, version *string) {
	cmd.Flags().Var((*kubernetesVersion)(version), "kubernetes-version",
		"download this version from conda-forge, such as 1.33 or 1.33.4")
}

// addImageFlags adds the flags that choose the image of --container.
func addImageFlags(cmd *cobra.Command, image *devcontainer.Image) {
	addBuildArgFlag(cmd, image)
	cmd.Flags().StringVar(&image.Name, "image", "", "use this image for --container instead of building one")
	cmd.MarkFlagsMutuallyExclusive("image", "build-arg")
}

// refuseImageFlags returns an error if a command without --container has a flag of [addImageFlags].
func refuseImageFlags(cmd *cobra.Command) error {
	for _, flag := range []string{"image", "build-arg"} {
		if cmd.Flags().Changed(flag) {
			return fmt.Errorf("--%s requires --container", flag)
		}
	}
	return nil
}

func newDevImageCommand(dir *string) *cobra.Command {
	var image devcontainer.Image
	cmd := &cobra.Command{
		Use:     "image",
		Short:   "Build the image of --container if it is missing, and print its name",
		Example: `  docker save -o dev.tar "$(nomad-kubelet dev image)"`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			image.CacheDir = filepath.Join(*dir, "cache")
			name, err := image.Build(cmd.Context(), cmd.ErrOrStderr())
			if err == nil {
				fmt.Fprintln(cmd.OutOrStdout(), name)
			}
			return err
		},
	}
	cmd.Flags().StringVar(&image.BinDir, "bin-dir", "", "directory with Linux programs for the image")
	addBuildArgFlag(cmd, &image)
	addKubernetesFlag(cmd, &image.Kubernetes)
	return cmd
}
