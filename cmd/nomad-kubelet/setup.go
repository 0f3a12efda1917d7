package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/install"
)

// kubectlFlags adds the flags that select the Kubernetes cluster and the namespace of the Helm chart.
func kubectlFlags(cmd *cobra.Command, k *install.Kubectl) {
	cmd.Flags().StringVar(&k.Kubeconfig, "kubeconfig", "", "kubeconfig of the cluster, as for kubectl")
	cmd.Flags().StringVar(&k.Context, "context", "", "context in the kubeconfig")
	cmd.Flags().StringVarP(&k.Namespace, "namespace", "n", install.Name, "Kubernetes namespace of the Helm chart")
}

// selectionFlags is [kubectlFlags] for a command that finds the installation itself. With ofPods, it adds -A.
func selectionFlags(cmd *cobra.Command, s *install.Selection, ofPods bool) {
	kubectlFlags(cmd, &s.Kubectl)
	namespace := cmd.Flag("namespace")
	namespace.Usage = "namespace of an installation, or of its pods; only needed with several"
	if ofPods {
		namespace.Usage = "show the pods of this namespace, or all of the installation in it"
		cmd.Flags().BoolVarP(&s.AllNamespaces, "all-namespaces", "A", false, "show the pods of all namespaces, as without -n")
	}
	cmd.PersistentPreRun = func(*cobra.Command, []string) { s.HasNamespace = namespace.Changed }
}

func applyFlag(cmd *cobra.Command, apply *bool) {
	cmd.Flags().BoolVar(apply, "apply", false, "make the changes; without this flag, only print them")
}

func valuesFlag(cmd *cobra.Command, path *string) {
	cmd.Flags().StringVarP(path, "values", "f", "values.yaml", "values file of the Helm chart")
}

// setupFlags adds the flags that nomad-setup and install share.
func setupFlags(cmd *cobra.Command, o *install.SetupOptions) {
	valuesFlag(cmd, &o.Values)
	cmd.Flags().StringVar(&o.ProgramDir, "program-dir", "", "the --program-dir of client-setup; later runs remember it")
	cmd.Flags().StringVar(&o.DockerHost, "docker-host", "", "a non-default URL of Docker; later runs remember it")
	cmd.Flags().IntVar(&o.AgentMemoryMB, "agent-memory", 0,
		fmt.Sprintf("MB for the agent on each client, at least %d; later runs remember it", install.MinAgentMemoryMB))
	cmd.Flags().StringVar(&o.PodNomadAddress, "pod-nomad-address", "",
		"URL at which pods reach Nomad, if it is not NOMAD_ADDR; later runs remember it")
	cmd.Flags().StringVar((*string)(&o.Site), "site", "", "name of a further Nomad of the cluster; later runs remember it")
	cmd.Flags().BoolVar(&o.AllowPreemption, "allow-preemption", false, "let Nomad evict other jobs on clients that are full")
	cmd.Flags().BoolVar(&o.Rotate, "rotate", false, "write a new token and the current certificates to the Secret")
}

// connectAsAdmin connects to Kubernetes and Nomad, and prints their addresses.
func connectAsAdmin(cmd *cobra.Command, k install.Kubectl) (*install.Clusters, error) {
	c, err := install.Connect(cmd.Context(), k)
	if err == nil {
		fmt.Fprintf(cmd.OutOrStdout(), "Kubernetes: %s\nNomad:      %s\n\n", c.APIServer, c.Nomad.Address())
	}
	return c, err
}

func newNomadSetupCommand() *cobra.Command {
	var k install.Kubectl
	var apply bool
	o := install.SetupOptions{Version: version}
	cmd := &cobra.Command{
		Use:   "nomad-setup",
		Short: "Prepare Nomad for the Helm chart: namespaces, policy, token and agents",
		Long: `Prepare Nomad for the Helm chart: namespaces, policy, token and agents.

The command reads Nomad's environment variables, such as NOMAD_ADDR. It requires
a management token in NOMAD_TOKEN. It also lists the settings that are missing on
Nomad's servers and clients, but does not change them.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			defer explainPauses(cmd)()
			c, err := connectAsAdmin(cmd, k)
			if err != nil {
				return err
			}
			return c.Setup(cmd.Context(), cmd.OutOrStdout(), o, apply)
		},
	}
	kubectlFlags(cmd, &k)
	applyFlag(cmd, &apply)
	setupFlags(cmd, &o)
	return cmd
}

func newUninstallCommand() *cobra.Command {
	var k install.Kubectl
	var values string
	var apply, force bool
	cmd := &cobra.Command{
		Use:   "uninstall",
		Short: "Drain the virtual nodes, and remove nomad-kubelet from Nomad",
		Long: `Drain the virtual nodes, and remove nomad-kubelet from Nomad.

The command requires kubectl and the environment of nomad-setup. It keeps
PersistentVolumes and their data. Run helm uninstall afterwards.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			defer explainPauses(cmd)()
			c, err := connectAsAdmin(cmd, k)
			if err != nil {
				return err
			}
			plan, err := c.Uninstall(cmd.Context(), values, force)
			if err != nil {
				return err
			}
			c.WriteWarnings(cmd.OutOrStdout())
			if err := plan.Run(cmd.OutOrStdout(), apply); err != nil || !apply {
				return err
			}
			if plan, err = c.Uninstall(cmd.Context(), values, force); err != nil {
				return err
			}
			if len(plan) > 0 {
				return fmt.Errorf("%d steps are left, such as %q: run the command again", len(plan), plan[0].Action)
			}
			fmt.Fprintln(cmd.OutOrStdout(), "Checked: no Node, Nomad job, Variable or token of this installation is left.")
			return nil
		},
	}
	kubectlFlags(cmd, &k)
	applyFlag(cmd, &apply)
	valuesFlag(cmd, &values)
	cmd.Flags().BoolVar(&force, "force", false, "delete the pods without a drain, and ignore PodDisruptionBudgets")
	return cmd
}
