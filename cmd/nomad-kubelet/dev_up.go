//go:build !nodev

package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devconfig"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcontainer"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devspec"
)

// devFlags are the flags of dev up and dev demo.
type devFlags struct {
	// Options has those that also work in a container.
	devcontainer.Options
	container bool

	kubeconfig, nomadAddress, nomadTokenFile, dockerHost, nodeIP string
	podNetwork, noNomadKubelet, vmPods                           bool

	config string
	// values is the part of that file that the cluster uses.
	values *devconfig.Values
}

// machineOnlyFlags has the flags that do not work with --container, and the reason.
var machineOnlyFlags = [][2]string{
	{"kubeconfig", "the container has its own Kubernetes"},
	{"node-ip", "the container has its own Kubernetes"},
	{"nomad-address", "the container has its own Nomad"},
	{"nomad-token-file", "the container has its own Nomad"},
	{"docker-host", "the container has its own Docker, and DOCKER_HOST chooses the one outside"},
	{"no-nomad-kubelet", "a nomad-kubelet outside cannot reach the pods"},
	{"vm-pods", "its image has no kernel modules and no virtiofsd for them"},
	{"pod-network", "its kubelet would change kernel settings of the whole machine"},
}

func (o *devFlags) add(cmd *cobra.Command) {
	f := cmd.Flags()
	f.BoolVar(&o.container, "container", false, "run the cluster in one container; needs Docker, but no root")
	f.StringVar(&o.config, "config", "", "use the settings for pods from this values file or configuration file")
	addKubernetesFlag(cmd, &o.Image.Kubernetes)
	f.StringVar(&o.kubeconfig, "kubeconfig", "", "use this cluster instead of starting a control plane")
	f.StringVar(&o.nomadAddress, "nomad-address", "", "use this Nomad instead of starting an agent")
	f.StringVar(&o.nomadTokenFile, "nomad-token-file", "", "file with the token for --nomad-address")
	f.StringVar(&o.dockerHost, "docker-host", os.Getenv("DOCKER_HOST"),
		"the Docker of the agent at --nomad-address, if it is not the default one")
	f.StringVar(&o.nodeIP, "node-ip", "", "address at which the API server of --kubeconfig reaches this machine")
	f.IntVar(&o.Clients, "clients", 0, "number of separate Nomad clients; with 0, this machine is the only client")
	f.BoolVar(&o.NodePerClient, "node-per-client", false, "give each Nomad client its own Node")
	f.IntVar(&o.PortBase, "port-base", devspec.DefaultPortBase,
		"first of 20 loopback ports; without this flag, the next free ones replace those in use")
	f.BoolVar(&o.NoTaints, "no-taints", false, "let pods without a toleration run on the virtual node")
	f.BoolVar(&o.Mock, "mock", false, "add the RuntimeClass nomad-mock, which simulates pods")
	f.BoolVar(&o.Sandbox, "sandbox", false, "run pods with the RuntimeClass nomad-sandbox; requires gVisor's runsc")
	f.BoolVar(&o.vmPods, "vm-pods", false, "run pods with the RuntimeClass nomad-vm-pod, without KVM in emulation")
	f.BoolVar(&o.VMImage, "vm-image", false, "build and install the disk image of examples/vm")
	f.BoolVar(&o.podNetwork, "pod-network", false,
		"add a Kubernetes node in a network namespace, and connect it and Nomad with a pod network")
	f.BoolVar(&o.noNomadKubelet, "no-nomad-kubelet", false, "start everything except nomad-kubelet")
	f.BoolVar(&o.NoServices, "no-services", false, "start no kube-proxy and no CoreDNS")
	f.DurationVar(&o.Timeout, "timeout", devspec.DefaultTimeout,
		"time limit for the start of each component; a longer one also lets heartbeats be late")
	f.StringVar(&o.Image.BinDir, "bin-dir", "", "directory searched for programs before PATH")
	f.StringVar(&o.Image.CacheDir, "cache-dir", "", "directory for downloads and images (default: cache in --dir)")
	addImageFlags(cmd, &o.Image)
	cmd.MarkFlagsMutuallyExclusive("image", "kubernetes-version")
	cmd.MarkFlagsMutuallyExclusive("no-services", "pod-network")
	cmd.MarkFlagsMutuallyExclusive("image", "bin-dir")
}

// complete checks that the flags fit each other and the cluster that the state directory has.
func (o *devFlags) complete(cmd *cobra.Command, dir string) (err error) {
	o.Dir, o.Out = dir, cmd.OutOrStdout()
	if !cmd.Flags().Changed("port-base") {
		o.PortBase = 0
	}
	if o.Image.CacheDir, err = filepath.Abs(cmp.Or(o.Image.CacheDir, filepath.Join(dir, "cache"))); err != nil {
		return err
	}
	if err := o.readConfig(); err != nil {
		return err
	}
	if o.Timeout <= 0 {
		return fmt.Errorf("--timeout: %s must be positive", o.Timeout)
	}
	if !o.container {
		if devcontainer.Has(dir) {
			return fmt.Errorf("the cluster of %s is in a container: add --container, or run %s", dir,
				devspec.Command("down", dir))
		}
		return refuseImageFlags(cmd)
	}
	for _, flag := range machineOnlyFlags {
		if cmd.Flags().Changed(flag[0]) {
			return fmt.Errorf("--%s does not work with --container, because %s: remove one of the flags", flag[0], flag[1])
		}
	}
	if _, err := os.Stat(filepath.Join(dir, devspec.State)); err == nil {
		return fmt.Errorf("%s has a cluster on this machine: set another --dir, or run sudo %s", dir,
			devspec.Command("down", dir))
	}
	return nil
}

// readConfig reads the file of --config. In the container, that is the copy from the command outside.
func (o *devFlags) readConfig() (err error) {
	out := o.Out
	if _, err := os.Stat(devspec.Values); err == nil && o.config == "" {
		o.config, out = devspec.Values, io.Discard
		defer os.Remove(devspec.Values) // the state keeps the settings, unless they are refused
	}
	if o.config == "" {
		return nil
	}
	cluster := devconfig.Cluster{
		NomadAddress: o.nomadAddress, PodNetwork: o.podNetwork, NoTaints: o.NoTaints, Container: o.container,
	}
	if o.values, err = devconfig.Read(o.config, cluster, out); err != nil {
		return fmt.Errorf("--config: %w", err)
	}
	o.Values, err = json.Marshal(o.values)
	return err
}

func newDevUpCommand(dir *string) *cobra.Command {
	var flags devFlags
	cmd := &cobra.Command{
		Use:   "up",
		Short: "Start all components that are not running",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := flags.complete(cmd, *dir); err != nil {
				return err
			}
			if !flags.container {
				return localUp(cmd.Context(), flags)
			}
			c, err := devcontainer.Up(cmd.Context(), flags.Options)
			if err == nil {
				fmt.Fprint(flags.Out, c.Hints())
			}
			return err
		},
	}
	flags.add(cmd)
	return cmd
}

// newDevDemoCommand returns the command that `make demo` runs.
func newDevDemoCommand(dir *string) *cobra.Command {
	var flags devFlags
	examples := "examples"
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Start everything and run the examples hello and vm",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			start := time.Now()
			if err := flags.complete(cmd, *dir); err != nil {
				return err
			}
			examples, err := findExamples(examples)
			if err != nil {
				return err
			}
			demo := localDemo
			if flags.container {
				demo = containerDemo
			}
			hints, err := demo(cmd.Context(), flags, examples)
			if err != nil {
				return err
			}
			fmt.Fprintf(flags.Out, `
Everything is running after %.0f s. To stop it, run: %s dev down --dir %s
To continue:

%skubectl exec -it deploy/hello -- sh
kubectl delete pod hello-vm
`, time.Since(start).Seconds(), os.Args[0], devspec.Quote(*dir), hints)
			return nil
		},
	}
	flags.add(cmd)
	cmd.Flags().StringVar(&examples, "examples", examples, "directory of the examples")
	return cmd
}

// findExamples returns the directory of the examples. A relative path can also start at the directory of this program,
// as in an unpacked release.
func findExamples(dir string) (string, error) {
	candidates := []string{dir}
	if self, err := os.Executable(); err == nil {
		candidates = append(candidates, filepath.Join(filepath.Dir(self), dir))
	}
	for _, candidate := range candidates {
		if _, err := os.Stat(filepath.Join(candidate, "hello")); err == nil {
			return candidate, nil
		}
	}
	return "", fmt.Errorf("%s has no example hello: set --examples to the examples of a release or a checkout", dir)
}
