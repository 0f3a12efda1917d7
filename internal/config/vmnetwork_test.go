package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestVMNetwork(t *testing.T) {
	const own = "defaultVMNetwork: tap\nvirtualNodes: [{name: a, runtimes: {nomad-vm: {driver: qemu, config: {%s}}}}]"
	for text, want := range map[string]string{
		"":                         "map[] map[]", // an existing installation
		"defaultVMNetwork: tap":    "map[network:tap] map[]",
		"defaultVMNetwork: bridge": `defaultVMNetwork: "bridge" must be user or tap`,

		fmt.Sprintf(own, "accelerator: kvm"): "map[accelerator:kvm network:tap] map[]",
		fmt.Sprintf(own, "network: user"):    "map[network:user] map[]",
	} {
		c, err := load(t, text)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(c.VirtualNodes[0].Runtimes["nomad-vm"].Config, c.VirtualNodes[0].Runtimes[""].Config)
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}
