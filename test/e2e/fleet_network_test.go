package e2e

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podns"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

var fleetPodNetwork = flag.Bool("pod-network", false, "give the fleet the pod network's plugins, and so no pause containers")

// The fleet runs no netbridge: this machine routes to the pods of each client, as it does with Nomad's bridge.

// fleetCNI is a directory that each client has for itself.
const fleetCNI = "/var/lib/cni/config"

func usePodNetwork(o *devcluster.Options) {
	o.ExtraNomadHCL += fmt.Sprintf("\nclient {\n cni_path = %q\n cni_config_dir = %q\n meta { %s = %q }\n}",
		binDir()+":/opt/cni/bin:/usr/lib/cni", fleetCNI, translate.NetbridgeMeta, translate.NetbridgeReady)
	configure := o.Configure
	o.Configure = func(c *config.Config) {
		configure(c)
		c.VirtualNodes[0].Network = translate.NetworkNetbridge
	}
}

// writePodNetwork writes the file that netbridge would.
func (f fleet) writePodNetwork(t *testing.T) {
	for _, m := range f.Machines() {
		network := fmt.Sprintf(`{"cniVersion": "1.0.0", "name": "netbridge", "plugins": [{"type": "loopback"},
			{"type": "bridge", "bridge": "nbr0", "isGateway": true, "ipMasq": true, "hairpinMode": true,
			 "ipam": {"type": "netbridge-ipam", "dataDir": "/var/lib/cni/netbridge", "blocks": [%q]}},
			{"type": "firewall"}, {"type": "portmap", "capabilities": {"portMappings": true}}]}`, m.Pods)
		must(t, errors.Join(os.MkdirAll(m.Path(fleetCNI), 0o755),
			os.WriteFile(m.Path(fleetCNI+"/netbridge.conflist"), []byte(network), 0o644)))
		syscall.Sync()
		must(t, errors.Join(f.Stop(t.Context(), m.Nomad()), f.Start(t.Context(), m.Nomad())))
	}
}

// namespaces returns the directories of the pods without a pause container, on all clients.
func (f fleet) namespaces() (dirs []string) {
	for _, m := range f.Machines() {
		found, _ := filepath.Glob(m.Path(string(podns.Of("*")))) // the pattern is valid
		dirs = append(dirs, found...)
	}
	return dirs
}
