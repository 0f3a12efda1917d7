package monitor

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// CPU is the CPU as the guest sees it. With KVM, qemu's arguments do not tell: it is the CPU of the client.
// It is stored with a saved memory.
type CPU struct {
	Model string `json:"model"`
	// Features has the feature bits of CPUID, by leaf, subleaf and register.
	Features map[string]uint64 `json:"features"`
}

// CPU asks qemu for the first CPU.
func (m Monitor) CPU(ctx context.Context) (*CPU, error) {
	var cpus []struct {
		Path string `json:"qom-path"`
	}
	if err := m.Run(ctx, "query-cpus-fast", nil, &cpus); err != nil {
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
		if err := m.Run(ctx, "qom-get", Args{"path": cpus[0].Path, "property": name}, value); err != nil {
			return nil, fmt.Errorf("read the CPU's %s: %w", name, err)
		}
	}
	cpu := &CPU{fmt.Sprintf("%s family %d model %d", vendor, family, model), map[string]uint64{}}
	for _, w := range words {
		cpu.Features[fmt.Sprintf("%x.%x.%s", w.Leaf, w.Subleaf, w.Register)] = w.Features
	}
	return cpu, nil
}

// MachineType returns the versioned name of the machine type.
func (m Monitor) MachineType(ctx context.Context) (name string, err error) {
	err = m.Run(ctx, "qom-get", Args{"path": "/machine", "property": "type"}, &name)
	return strings.TrimSuffix(name, "-machine"), err
}

// HasMachineType reports whether qemu knows a machine type.
func (m Monitor) HasMachineType(ctx context.Context, name string) (bool, error) {
	type machine struct{ Name string }
	var known []machine
	err := m.Run(ctx, "query-machines", nil, &known)
	return slices.Contains(known, machine{name}), err
}

// Version returns the three numbers of qemu's version.
func (m Monitor) Version(ctx context.Context) (string, error) {
	var version struct {
		Qemu struct{ Major, Minor, Micro int }
	}
	err := m.Run(ctx, "query-version", nil, &version)
	return fmt.Sprintf("%d.%d.%d", version.Qemu.Major, version.Qemu.Minor, version.Qemu.Micro), err
}
