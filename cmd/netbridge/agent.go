package main

import (
	"fmt"
	"os"

	consulapi "github.com/hashicorp/consul/api"
	"github.com/spf13/cobra"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/logging"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

func newAgentCommand() *cobra.Command {
	var file string
	cmd := &cobra.Command{
		Use:   "agent",
		Short: "Connect this machine to the pod network",
		Long: `Connect this machine to the pod network.

The agent requires root, and a store for the records: kubernetes.recordsNamespace,
or Consul at consul.address or CONSUL_HTTP_ADDR. The network keeps working while the
agent is stopped. A restart does not lose packets.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runAgent(cmd, file)
		},
	}
	cmd.Flags().StringVar(&file, "config", "", "configuration file")
	_ = cmd.MarkFlagRequired("config")
	return cmd
}

func runAgent(cmd *cobra.Command, file string) error {
	cfg, err := config.Load[agent.Config](file)
	if err != nil {
		return err
	}
	log := logging.Named("netbridge", os.Stderr, cfg.LogLevel, cfg.LogFormat)
	config.LogWarnings(log, config.FileWarnings(file))
	consul, err := connectConsul(cfg.Consul, cfg.Kubernetes)
	if err != nil {
		return err
	}
	a := &agent.Agent{Config: cfg, Consul: consul, Version: version, Log: log}
	if cfg.Node.Kind == fabric.KindNomad && !cfg.Nomad.Disabled {
		if a.Nomad, err = connect.Nomad(cfg.Nomad.Nomad); err != nil {
			return err
		}
	}
	if cfg.Node.Name != "" || cfg.NetworkPolicies || cfg.Kubernetes.HasRecords() {
		if a.Kube, err = connectKubernetes(cfg.Kubernetes); err != nil {
			return err
		}
	}
	return a.Run(cmd.Context())
}

// connectConsul returns nil if the records are in Kubernetes.
func connectConsul(c config.Consul, k config.Kubernetes) (*consulapi.Client, error) {
	if k.HasRecords() {
		return nil, nil
	}
	return connect.Consul(c)
}

func connectKubernetes(k config.Kubernetes) (kubernetes.Interface, error) {
	c, err := connect.Kubernetes(k.Kubeconfig, version)
	if err != nil {
		return nil, fmt.Errorf("kubernetes.kubeconfig: %w", err)
	}
	c.UserAgent = "netbridge/" + version
	return kubernetes.NewForConfig(c)
}
