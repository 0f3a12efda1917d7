package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/textfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/netstore"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/nodedevice"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/registry"
)

func newFabricCommand() *cobra.Command {
	var name, address string
	var k config.Kubernetes
	cmd := &cobra.Command{
		Use:   "fabric",
		Short: "Read or write the settings of the pod network, in Consul or Kubernetes",
	}
	open := func() (*registry.Registry, error) {
		if k.HasRecords() {
			kube, err := connectKubernetes(k)
			if err != nil {
				return nil, err
			}
			return registry.InKubernetes(kube, k.RecordsNamespace, name), nil
		}
		client, err := connect.Consul(config.Consul{Address: address})
		if err != nil {
			return nil, err
		}
		return registry.New(client, name), nil
	}
	cmd.PersistentFlags().StringVar(&name, "fabric", "default", "name of the fabric")
	cmd.PersistentFlags().StringVar(&address, "consul-address", "",
		"address of Consul's HTTP API (default: CONSUL_HTTP_ADDR)")
	cmd.PersistentFlags().StringVar(&k.RecordsNamespace, "records-namespace", "",
		"for a pod network without Consul, its Kubernetes namespace, such as "+netstore.Namespace)
	cmd.PersistentFlags().StringVar(&k.Kubeconfig, "kubeconfig", "", "for --records-namespace (default: KUBECONFIG)")
	cmd.MarkFlagsMutuallyExclusive("consul-address", "records-namespace")
	cmd.MarkFlagsMutuallyExclusive("consul-address", "kubeconfig")
	show := &cobra.Command{
		Use:   "show",
		Short: "Show the settings",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			r, err := open()
			if err != nil {
				return err
			}
			s, err := r.Settings(cmd.Context())
			if err != nil {
				return err
			}
			enc := json.NewEncoder(cmd.OutOrStdout())
			enc.SetIndent("", "  ")
			return enc.Encode(s)
		},
	}
	var file string
	set := &cobra.Command{
		Use:   "set",
		Short: "Write the settings from a file, with defaults for missing ones",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			data, err := textfile.Read(file)
			if err != nil {
				return err
			}
			var s fabric.Settings
			if err := config.Decode(data, &s); err != nil {
				return fmt.Errorf("%s: %w", file, err)
			}
			s.Complete()
			r, err := open()
			if err != nil {
				return err
			}
			// A running fabric keeps the name of its device. SetSettings reports the other errors.
			old, err := r.Settings(cmd.Context())
			if errors.Is(err, registry.ErrNoSettings) {
				old.NodeDevice = nodedevice.Skipped
			}
			s.NodeDevice = cmp.Or(s.NodeDevice, old.NodeDevice)
			return r.SetSettings(cmd.Context(), s)
		},
	}
	set.Flags().StringVarP(&file, "file", "f", "", "file with the settings, YAML or JSON")
	_ = set.MarkFlagRequired("file")
	cmd.AddCommand(show, set, newEnrollCommand(open))
	return cmd
}

func newEnrollCommand(open func() (*registry.Registry, error)) *cobra.Command {
	var blocks int
	var podCIDR netip.Prefix
	cmd := &cobra.Command{
		Use:   "enroll nomad/NODE_ID | k8s/NODE_UID",
		Short: "Claim addresses for a machine, and print a Consul token that can write only its record",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			id, ranges := fabric.ID(args[0]), []netip.Prefix(nil)
			if podCIDR.IsValid() {
				ranges = append(ranges, podCIDR)
			}
			r, err := open()
			if err != nil {
				return err
			}
			token, err := r.Enroll(cmd.Context(), id, blocks, ranges)
			if err == nil {
				_, err = fmt.Fprintln(cmd.OutOrStdout(), token)
			}
			return err
		},
	}
	cmd.Flags().IntVar(&blocks, "blocks", 2, "number of address blocks of a Nomad client")
	cmd.Flags().TextVar(&podCIDR, "pod-cidr", netip.Prefix{}, "pod range of a Kubernetes node")
	return cmd
}
