package main

import (
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/logging"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/controller"
)

func newControllerCommand() *cobra.Command {
	var file string
	cmd := &cobra.Command{
		Use:   "controller",
		Short: "Release the addresses of deleted nodes, and sync Services with Consul",
		Long: `Release the addresses of deleted nodes, export Services to Consul, and import
services from Consul and Nomad.

For high availability, run several controllers. One of them is the leader. The network
also works without a controller.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runController(cmd, file)
		},
	}
	cmd.Flags().StringVar(&file, "config", "", "configuration file")
	_ = cmd.MarkFlagRequired("config")
	return cmd
}

func runController(cmd *cobra.Command, file string) error {
	cfg, err := config.Load[controller.Config](file)
	if err != nil {
		return err
	}
	log := logging.Named("netbridge", os.Stderr, cfg.LogLevel, cfg.LogFormat)
	config.LogWarnings(log, config.FileWarnings(file))
	c := &controller.Controller{Config: cfg, Version: version, Log: log}
	if c.Consul, err = connectConsul(cfg.Consul, cfg.Kubernetes); err != nil {
		return err
	}
	if !cfg.Nomad.Disabled {
		if c.Nomad, err = connect.Nomad(cfg.Nomad.Nomad); err != nil {
			return err
		}
	}
	if c.Kube, err = connectKubernetes(cfg.Kubernetes); err != nil {
		return err
	}
	if err := c.Run(cmd.Context()); err != nil {
		return fmt.Errorf("controller: %w", err)
	}
	return nil
}
