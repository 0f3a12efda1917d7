package devcluster

import (
	"fmt"
	"os"
	"path/filepath"
)

// hasNetController reports whether the cluster runs netbridge's controller, which it needs only for the addresses that
// VMs keep, and for imports.
func (o *Options) hasNetController() bool {
	return o.PodNetwork && (o.VMImage || o.Imports) && !o.NotInstalled && !o.PodsInMachineSubnet
}

// netControllerTokenFile returns the file with that controller's Nomad token.
func (c *Cluster) netControllerTokenFile() string {
	return filepath.Join(c.opts.Dir, NetController+".token")
}

// netControllerCommand returns the command of that controller. It has its own Lease, so that another one can export
// services, and import them without [Options.Imports].
func (c *Cluster) netControllerCommand() (command, error) {
	path, err := c.find("netbridge")
	if err != nil {
		return command{}, err
	}
	imports := "nomad: {disabled: true}, import: {disabled: true}"
	if c.opts.Imports {
		imports = fmt.Sprintf("nomad: {address: %q, tokenFile: %q}, nomadImports: {default: [default], shop: [default]}",
			c.NomadAddress(), c.netControllerTokenFile())
	}
	config := fmt.Appendf(nil, `{consul: {address: %q}, kubernetes: {kubeconfig: %q}, %s,
  collect: {disabled: true}, export: {disabled: true},
  leaderElection: {name: netbridge-dev}, address: "127.0.0.1:0"}`, c.consulAddress(), c.KubeconfigFile(), imports)
	file := c.netbridgeConfig(NetController)
	return command{path: path, args: []string{"controller", "--config", file}}, os.WriteFile(file, config, 0o644)
}
