//go:build !nodev

package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/cmdtree"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/filelock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devspec"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// linuxDevCommands returns the subcommands of dev that only Linux has.
func linuxDevCommands(dir *string) []*cobra.Command {
	return []*cobra.Command{
		newDevNomadConfigCommand(dir), cmdtree.CleansUp(newDevProveCommand(dir)), cmdtree.CleansUp(newDevInsideCommand(dir)),
	}
}

// localOptions returns the options for a cluster on this machine. Call release when that has started.
func (o devFlags) localOptions() (_ devcluster.Options, release func(), err error) {
	if release = func() {}; o.PortBase == 0 {
		o.PortBase, release, err = devcluster.ChoosePorts(o.Dir)
	}
	opts := devcluster.Options{
		Dir: o.Dir, BinDir: o.Image.BinDir, PortBase: o.PortBase, Timeout: o.Timeout, Out: o.Out,
		Kubeconfig: o.kubeconfig, NodeIP: o.nodeIP,
		NomadAddress: o.nomadAddress, NomadTokenFile: o.nomadTokenFile, DockerHost: o.dockerHost,
		Clients: o.Clients, NodePerClient: o.NodePerClient, NoTaints: o.NoTaints, NoNomadKubelet: o.noNomadKubelet,
		MockRuntime: o.Mock, Sandbox: o.Sandbox, VMImage: o.VMImage, PodNetwork: o.podNetwork,
		Services: !o.NoServices, ServicesOptional: true, VMNetwork: translate.VMNetworkTap,
		VMPods: o.vmPods, KernelRights: true, Imports: o.podNetwork, UserNamespaces: o.podNetwork,
		CacheDir: o.Image.CacheDir, Values: o.values, KubernetesVersion: o.Image.Kubernetes,
		ClientHCL: devcluster.OpenClientHCL(),
	}
	// On a slow machine, the client would count as lost, and nomad-kubelet would lose its Lease.
	if o.Timeout > devspec.DefaultTimeout {
		opts.ExtraNomadHCL = fmt.Sprintf("server {\n  heartbeat_grace = %q\n}\n", o.Timeout)
		opts.Configure = func(c *config.Config) {
			c.LeaderElection.LeaseDuration.Duration += (o.Timeout - devspec.DefaultTimeout).Truncate(time.Minute) / 4
		}
	}
	return opts, release, err
}

func localUp(ctx context.Context, flags devFlags) error {
	unlock, err := lockAgent(ctx, flags)
	if err != nil {
		return err
	}
	defer unlock()
	c, err := startLocal(ctx, flags)
	// In the container, the command outside gives this advice, with the user's directory.
	if c != nil && err != nil && c.Dir() != devspec.StateDir {
		return fmt.Errorf("%w\nThe other components are still running. To stop them, run %s", err,
			devspec.Command("down", flags.Dir))
	}
	if err != nil {
		return err
	}
	fmt.Fprintf(flags.Out, "\n%s", c.Hints())
	return nil
}

func startLocal(ctx context.Context, flags devFlags) (*devcluster.Cluster, error) {
	opts, release, err := flags.localOptions()
	if err != nil {
		return nil, err
	}
	defer release()
	c, err := devcluster.Up(ctx, opts)
	if err != nil {
		return c, err
	}
	return c, c.ShareWithSudoUser()
}

// lockAgent waits until no dev run uses the dev agent, if the cluster has one. The end of that command removes our
// runtime and agent, also from under a cluster that has started meanwhile.
func lockAgent(ctx context.Context, flags devFlags) (release func(), err error) {
	if flags.nomadAddress == "" || os.Geteuid() != 0 { // the start needs root, and says so
		return func() {}, nil
	}
	note := time.AfterFunc(time.Second, func() {
		fmt.Fprintln(flags.Out, "Waiting until another dev run or dev up is done with the dev agent")
	})
	defer note.Stop()
	lock, err := filelock.Exclusive(ctx, "/run/nomad-kubelet-dev-agent.lock")
	if err != nil {
		return func() {}, err
	}
	return func() { lock.Close() }, nil
}

// createLocal is [createContainer] for this machine. Call release after the cluster has been removed.
func createLocal(ctx context.Context, flags devFlags) (_ devCluster, release func(), err error) {
	if release, err = lockAgent(ctx, flags); err != nil {
		return nil, release, err
	}
	if hasCluster(flags.Dir) { // one has started during the wait
		return nil, release, devspec.InUse(flags.Dir)
	}
	c, err := startLocal(ctx, flags)
	if c == nil {
		return nil, release, err
	}
	return localCluster{c, flags.Out}, release, err
}

func localDemo(ctx context.Context, flags devFlags, examples string) (hints string, err error) {
	unlock, err := lockAgent(ctx, flags)
	if err != nil {
		return "", err
	}
	defer unlock()
	opts, release, err := flags.localOptions()
	if err != nil {
		return "", err
	}
	defer release()
	c, err := devcluster.Demo(ctx, opts, examples)
	if err != nil {
		return "", err
	}
	return c.Hints(), nil
}

// localCluster is a [devCluster] on this machine.
type localCluster struct {
	*devcluster.Cluster
	out io.Writer
}

// openLocal fails with [os.ErrNotExist] if there is no cluster.
func openLocal(dir string, out io.Writer) (devCluster, error) {
	c, err := devcluster.Open(dir)
	return localCluster{c, out}, err
}

func (c localCluster) status(ctx context.Context) (devspec.Status, error) { return c.Status(ctx), nil }

func (c localCluster) client(ctx context.Context, action clientAction, name string) error {
	m, err := c.Machine(name)
	if err != nil {
		return err
	}
	run := map[string]func(context.Context) error{
		"stop": m.Stop, "kill": m.Kill, "cut": m.Cut, "start": m.Start, "restart": m.Restart,
	}
	if err := run[action.name](ctx); err != nil {
		return err
	}
	fmt.Fprintf(c.out, "%s is %s.\n", m.Name, action.result)
	return nil
}

func (c localCluster) load(ctx context.Context, archive io.Reader) error {
	return c.LoadImageStream(ctx, archive)
}

func (c localCluster) down(ctx context.Context) error {
	if err := devcluster.CheckStopped(ctx, c.Cluster); err != nil {
		return err
	}
	c.SetOutput(c.out)
	return c.Down(ctx)
}

func newDevNomadConfigCommand(dir *string) *cobra.Command {
	return &cobra.Command{
		Use:     "nomad-config",
		Short:   "Write the settings for your own Nomad dev agent, and print their directory",
		Example: `  sudo nomad agent -dev -config "$(nomad-kubelet dev nomad-config)"`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			path, err := devcluster.WriteAgentConfig(*dir)
			if err == nil {
				fmt.Fprintln(cmd.OutOrStdout(), path)
			}
			return err
		},
	}
}
