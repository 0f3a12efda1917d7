package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/doctor"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

func newDoctorCommand() *cobra.Command {
	var file, format string
	var d doctor.Doctor
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Check that this machine, the records and other machines are set up for the pod network",
		Long: `Check that this machine, the records and other machines are set up for the pod network.

Run it as root with the agent's configuration. The agent can be running or not. The
command changes nothing. The exit code is 1 if pods are at risk.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if format != "text" && format != "json" {
				return fmt.Errorf("--output: %q must be text or json", format)
			}
			return runDoctor(cmd, d, file, format)
		},
	}
	cmd.Flags().StringVar(&file, "config", "", "the agent's configuration file")
	cmd.Flags().StringVarP(&format, "output", "o", "text", "text or json")
	cmd.Flags().StringVar(&d.CNIDir, "cni-conf-dir", doctor.DefaultCNIDir,
		"directory of the Kubernetes node's CNI configuration")
	cmd.Flags().StringVar(&d.FlannelEnv, "flannel-env", doctor.DefaultFlannelEnv,
		"file that flannel writes for its CNI plugin")
	_ = cmd.MarkFlagRequired("config")
	return cmd
}

func runDoctor(cmd *cobra.Command, d doctor.Doctor, file, format string) (err error) {
	if d.Config, err = config.Load[agent.Config](file); err != nil {
		return err
	}
	if d.Consul, err = connectConsul(d.Config.Consul, d.Config.Kubernetes); err != nil {
		return err
	}
	if d.Config.Node.Kind == fabric.KindNomad && !d.Config.Nomad.Disabled {
		if d.Nomad, err = connect.Nomad(d.Config.Nomad.Nomad); err != nil {
			return err
		}
	}
	if d.Config.Node.Name != "" || d.Config.Kubernetes.HasRecords() {
		if d.Kube, err = connectKubernetes(d.Config.Kubernetes); err != nil {
			return err
		}
	}
	r := d.Run(cmd.Context())
	write := r.WriteText
	if format == "json" {
		write = r.WriteJSON
	}
	if err := write(cmd.OutOrStdout()); err != nil {
		return err
	}
	return r.Err()
}
