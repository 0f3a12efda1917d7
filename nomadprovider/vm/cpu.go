package vm

import (
	"errors"
	"fmt"
)

// guestCPU is the CPU as the guest sees it. With KVM, qemu's arguments do not tell: it is the CPU of the client.
type guestCPU struct {
	Model string `json:"model"`
	// Features has the feature bits of CPUID, by leaf, subleaf and register.
	Features map[string]uint64 `json:"features"`
}

// guestCPU asks qemu for the first CPU.
func (m *qmp) guestCPU() (*guestCPU, error) {
	var cpus []struct {
		Path string `json:"qom-path"`
	}
	if err := m.run("query-cpus-fast", nil, &cpus); err != nil {
		return nil, err
	} else if len(cpus) == 0 {
		return nil, errors.New("the VM has no CPU")
	}
	var vendor string
	var family, model int
	var words []struct {
		Leaf     uint32 `json:"cpuid-input-eax"`
		Subleaf  uint32 `json:"cpuid-input-ecx"`
		Register string `json:"cpuid-register"`
		Features uint64
	}
	for name, value := range map[string]any{
		"vendor": &vendor, "family": &family, "model": &model, "feature-words": &words,
	} {
		if err := m.run("qom-get", map[string]any{"path": cpus[0].Path, "property": name}, value); err != nil {
			return nil, fmt.Errorf("read the CPU's %s: %w", name, err)
		}
	}
	cpu := &guestCPU{fmt.Sprintf("%s family %d model %d", vendor, family, model), map[string]uint64{}}
	for _, w := range words {
		cpu.Features[fmt.Sprintf("%x.%x.%s", w.Leaf, w.Subleaf, w.Register)] = w.Features
	}
	return cpu, nil
}

// withdrawnFeatures are those that no guest uses. Intel has withdrawn PCOMMIT before any CPU had it, but the model max
// of qemu 7.2 has it.
var withdrawnFeatures = map[string]uint64{"7.0.EBX": 1 << 22}

// hasFeaturesOf reports whether a guest that ran on the other CPU misses nothing. New microcode may add features.
func (c *guestCPU) hasFeaturesOf(other *guestCPU) bool {
	for word, bits := range other.Features {
		if bits&^c.Features[word]&^withdrawnFeatures[word] != 0 {
			return false
		}
	}
	return true
}
