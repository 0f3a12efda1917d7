package main

import (
	"os"

	"github.com/spf13/cobra"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/logging"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/approver"
)

func newApproveCommand() *cobra.Command {
	var f runFlags
	cmd := &cobra.Command{
		Use:    "approve-certificates",
		Short:  "Approve the serving certificates of the virtual nodes",
		Hidden: true, // only the Helm chart runs it
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := f.load()
			if err != nil {
				return err
			}
			rest, err := connect.Kubernetes(cfg.Kubeconfig, version)
			if err != nil {
				return err
			}
			// The chart puts the Lease into the namespace of the pods.
			a := approver.Approver{Namespace: cfg.LeaderElection.Namespace, Signer: cfg.Kubelet.SignerName,
				Log: logging.New(os.Stderr, cfg.LogLevel, cfg.LogFormat)}
			for _, n := range cfg.VirtualNodes {
				a.Nodes = append(a.Nodes, n.NodeNames()...)
			}
			if a.Kube, err = kubernetes.NewForConfig(rest); err != nil {
				return err
			}
			return a.Run(cmd.Context())
		},
	}
	cmd.Flags().StringVar(&f.config, "config", "", "configuration file of nomad-kubelet")
	return cmd
}
