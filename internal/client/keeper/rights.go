package keeper

import (
	"slices"

	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
)

// grant adds the capabilities that Docker has not seen. As with Docker, only root has them from its start.
func grant(p *specs.Process, r podkernel.Rights) {
	if p.Capabilities == nil {
		p.Capabilities = &specs.LinuxCapabilities{}
	}
	sets := []*[]string{&p.Capabilities.Bounding}
	if p.User.UID == 0 {
		sets = append(sets, &p.Capabilities.Permitted, &p.Capabilities.Effective)
	}
	for _, name := range podkernel.Capabilities {
		for _, set := range sets {
			if r.Has(name) && !slices.Contains(*set, "CAP_"+name) {
				*set = append(*set, "CAP_"+name)
			}
		}
	}
}

// runscFlags returns what gVisor needs to give a process its rights. The flag holds only for the process of that call.
// Without it, runsc removes NET_RAW. The other containers must not have that: in gVisor, it also changes the firewall.
func runscFlags(r podkernel.Rights) []string {
	if r.Has(podkernel.NetRaw) {
		return []string{"--net-raw"}
	}
	return nil
}
