package translate

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// annotationVMCPUFeatures lists keys of vmCPUFeatures, with commas between them.
const annotationVMCPUFeatures = annotationVM + "cpu-features"

// vmCPUFeatures has the properties of the CPU with and without each feature.
var vmCPUFeatures = map[string]struct{ with, without []string }{
	"nested": {with: []string{"svm=on", "vmx=on"}, without: []string{"svm=off", "vmx=off"}},
	"pmu":    {with: []string{"pmu=on"}, without: []string{"pmu=off"}},
	// These need no support by the client's CPU (qemu's docs/system/i386/hyperv.rst). They need KVM.
	"hyperv": {with: []string{
		"hv-relaxed=on", "hv-vapic=on", "hv-spinlocks=0x1fff", "hv-vpindex=on", "hv-runtime=on", "hv-time=on",
		"hv-synic=on", "hv-stimer=on", "hv-tlbflush=on", "hv-ipi=on", "hv-frequencies=on", "hv-reset=on",
	}},
}

// thirdMachine makes the changes of [vmdefinition.Third] to a task that has the arguments of the first definition.
type thirdMachine struct {
	b *builder
	c *container
}

// check rejects features that the machine cannot have.
func (m thirdMachine) check() {
	field := vmField(annotationVMCPUFeatures)
	for _, name := range m.features() {
		if _, known := vmCPUFeatures[name]; !known {
			m.b.reject(field, "%q is invalid: use hyperv, nested or pmu, with commas between them", name)
		}
	}
	if len(m.features()) > 0 && m.b.vmDefinition() < vmdefinition.Third {
		m.b.reject(field, "requires version 3 of the machine: set annotation %s to 3. That changes the guest's hardware, "+
			"and a saved memory no longer fits", AnnotationVMDefinition)
	}
}

func (m thirdMachine) features() []string {
	return strings.Fields(strings.ReplaceAll(m.b.pod.Annotations[annotationVMCPUFeatures], ",", " "))
}

// apply takes and returns escaped arguments.
func (m thirdMachine) apply(args []string) []string {
	if m.b.vmDefinition() < vmdefinition.Third {
		return args
	}
	m.b.constrain(api.Constraint{
		LTarget: "${meta." + vmdefinition.MachineMeta + "}", Operand: "version",
		RTarget: ">= " + strconv.Itoa(vmdefinition.Third),
	})
	for i := 1; i < len(args); i++ {
		args[i] += m.properties(args[i-1], args[i])
	}
	if _, given := m.b.runtime.Config[ConfigMachineType]; !given {
		args = append(args, "-machine", "type="+m.machineType())
	}
	// Before 1.11.1, the driver forces the CPU model host if it knows that qemu uses KVM.
	accelerator := fmt.Sprint(m.c.config["accelerator"])
	m.c.config["accelerator"] = AcceleratorTCG
	args = append(args, "-machine", "vmport=off,sata=off,smbus=off,accel="+accelerator, "-nodefaults", "-device", "VGA",
		"-cpu", "max")
	usesKVM := fmt.Sprintf(`"%s" == %q`, accelerator, AcceleratorKVM)
	args = append(args, optionIf("!("+usesKVM+")", "-global", strconv.Quote("max-x86_64-cpu."+vmdefinition.EmulatedLeaves))...)
	for _, name := range sortedKeys(vmCPUFeatures) {
		properties := vmCPUFeatures[name].without
		if slices.Contains(m.features(), name) {
			properties = vmCPUFeatures[name].with
		}
		for _, p := range properties {
			if option := "x86_64-cpu." + p; name == "hyperv" { // an emulating qemu would not start
				args = append(args, optionIf(usesKVM, "-global", strconv.Quote(option))...)
			} else {
				args = append(args, "-global", option)
			}
		}
	}
	return args
}

// machineType returns that of any definition. Unlike pc, q35 has no controller for floppies or IDE.
func (m thirdMachine) machineType() string {
	usual := "pc"
	if m.b.vmDefinition() >= vmdefinition.Third {
		usual = "q35"
	}
	return fmt.Sprint(cmp.Or[any](m.b.runtime.Config[ConfigMachineType], usual))
}

// properties returns what to add to the value of an option.
func (m thirdMachine) properties(option, value string) string {
	switch {
	case option == "-netdev" && strings.HasPrefix(value, "tap,") && m.b.pod.Annotations[AnnotationVMNetworkCard] != "e1000":
		return ifClientHas(vmdefinition.VhostNet, ",vhost=on")
	// A huge page that qemu has returned may be gone when the guest needs it.
	case option == "-device" && value == vmBalloon && m.b.pod.Annotations[AnnotationVMHugePages] != "true":
		return ",free-page-reporting=on"
	case option != "-drive":
	case strings.HasPrefix(value, "file="+vmRootDisk+","):
		return ",discard=unmap" + ifClientHas(vmdefinition.DirectAllocations, vmdefinition.Direct)
	case strings.HasPrefix(value, "file=local/vol-"):
		return ifClientHas(vmdefinition.DirectAllocations, vmdefinition.Direct)
	case m.inLocalVolume(value):
		return ifClientHas(vmdefinition.DirectVolumes, vmdefinition.Direct)
	}
	return ""
}

// inLocalVolume reports whether a drive is a disk in a volume whose file system the agent knows.
func (m thirdMachine) inLocalVolume(drive string) bool {
	is := func(file, volume string) bool {
		return volume != "" && !podmount.IsShared(volume) && strings.Contains(drive, ",file.filename="+file+",")
	}
	if root := m.b.guest.root; root != nil && is(vmspec.RootDisk, root.Persistent) {
		return true
	}
	return slices.ContainsFunc(m.b.guest.disks, func(d Disk) bool { return is(d.Path, d.Persistent) })
}

// ifClientHas returns an expression for a text that is empty on a client without the ability.
func ifClientHas(ability vmdefinition.Ability, text string) string {
	return fmt.Sprintf(`${%s ? %q : ""}`, hasMeta(ability.Meta(), `== "true"`), text)
}
