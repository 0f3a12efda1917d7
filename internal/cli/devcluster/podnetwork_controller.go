package devcluster

import (
	"fmt"
	"os"
)

// hasNetController reports whether the cluster runs netbridge's controller, which it needs only for the addresses that
// VMs keep.
func (o *Options) hasNetController() bool {
	return o.PodNetwork && o.VMImage && !o.NotInstalled && !o.PodsInMachineSubnet
}

// netControllerCommand returns the command of that controller. It has its own Lease, so that another one can import and
// export services.
func (c *Cluster) netControllerCommand() (command, error) {
	path, err := c.find("netbridge")
	if err != nil {
		return command{}, err
	}
	config := fmt.Appendf(nil, `{consul: {address: %q}, kubernetes: {kubeconfig: %q}, nomad: {disabled: true},
  collect: {disabled: true}, export: {disabled: true}, import: {disabled: true},
  leaderElection: {name: netbridge-dev}, address: "127.0.0.1:0"}`, c.consulAddress(), c.KubeconfigFile())
	file := c.netbridgeConfig(NetController)
	return command{path: path, args: []string{"controller", "--config", file}}, os.WriteFile(file, config, 0o644)
}
