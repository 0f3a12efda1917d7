package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/fixednode"
)

func newFixedNodeCommand() *cobra.Command {
	var kubeconfig, listen, certFile, keyFile string
	cmd := &cobra.Command{
		Use:    "fixed-node NAME",
		Short:  "Forward the requests of kube-proxy to the API server, and show it a Node that never changes",
		Hidden: true, // only deploy/nomad/kube-proxy.nomad.hcl uses it
		Args:   cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			api, err := connect.Kubernetes(kubeconfig, version)
			if err != nil {
				return fmt.Errorf("--kubeconfig: %w", err)
			}
			h, err := fixednode.Handler(api, args[0])
			if err != nil {
				return err
			}
			return fixednode.Serve(cmd.Context(), h, listen, certFile, keyFile)
		},
	}
	for name, flag := range map[string]struct {
		value *string
		usage string
	}{
		"kubeconfig": {&kubeconfig, "file with the address and the CA of the API server"},
		"listen":     {&listen, "127.0.0.1 and a port"},
		"cert-file":  {&certFile, "file for the proxy's certificate"},
		"key-file":   {&keyFile, "file for the proxy's key"},
	} {
		cmd.Flags().StringVar(flag.value, name, "", flag.usage)
		_ = cmd.MarkFlagRequired(name) // fails only for an unknown flag
	}
	return cmd
}
