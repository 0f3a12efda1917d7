package main

import (
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/install"
)

func newInstallCommand() *cobra.Command {
	var k install.Kubectl
	var apply bool
	o := install.Options{SetupOptions: install.SetupOptions{Version: version}}
	cmd := &cobra.Command{
		Use:   "install",
		Short: "Install or upgrade nomad-kubelet in Nomad and Kubernetes, and test it",
		Long: `Install or upgrade nomad-kubelet in Nomad and Kubernetes, and test it.

The command does the work of nomad-setup, installs the Helm chart with your helm,
and runs a pod with a Service. It requires prepared Nomad clients, kubectl, and
NOMAD_ADDR and a management token in NOMAD_TOKEN. After an interruption, run it
again.

A new installation gets the pod network, Nomad's memory oversubscription and a
Node for each client. The first run writes the values file. Later runs only read
it, and turn on nothing else.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			defer explainPauses(cmd)()
			c, err := connectAsAdmin(cmd, k)
			if err == nil && o.Chart == "" {
				o.Chart, err = ownChart()
			}
			if err != nil {
				return err
			}
			return c.Install(cmd.Context(), cmd.OutOrStdout(), o, apply)
		},
	}
	kubectlFlags(cmd, &k)
	applyFlag(cmd, &apply)
	setupFlags(cmd, &o.SetupOptions)
	f := cmd.Flags()
	f.StringVar(&o.Chart, "chart", "", "the Helm chart (default: chart.tgz beside this program)")
	f.BoolVar(&o.NoPodNetwork, "no-pod-network", false, "leave out the pod network; pods on Nomad then lack Services")
	f.BoolVar(&o.NoOversubscription, "no-oversubscription", false, "do not turn on Nomad's memory oversubscription")
	f.BoolVar(&o.NoNodePerClient, "no-node-per-client", false, "register one Node for the pool, not one for each client")
	f.StringVar(&o.ConsulAddress, "consul-address", "", "URL of a Consul for the records of the pod network")
	f.StringArrayVar(&o.Set, "set", nil, "KEY=YAML for a new values file, such as config.virtualNodes.0.nodePool=gpu")
	f.StringVar(&o.Test.Image, "test-image", "busybox:1.36", "an image with busybox, for the test")
	f.DurationVar(&o.Test.Timeout, "timeout", 5*time.Minute, "time limit of each wait")
	return cmd
}

// ownChart returns the chart of the release that has this program.
func ownChart() (string, error) {
	self, err := os.Executable()
	if err == nil {
		self, err = filepath.EvalSymlinks(self)
	}
	return filepath.Join(filepath.Dir(self), "chart.tgz"), err
}
