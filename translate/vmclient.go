package translate

import (
	"fmt"
	"regexp"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
)

// The clients of a pool can differ. So the arguments in this file are expressions that the Nomad client evaluates. They
// must not be escaped.

// vmPanicAction is the value of qemu's option -action.
const vmPanicAction = "panic=exit-failure"

// qemuBefore returns a condition on the client's version of qemu. The first three characters of a version are a number,
// such as "7.2" or "10.".
func qemuBefore(version string) string { return "substr(attr.driver.qemu.version, 0, 3) < " + version }

// vmCPUModel returns qemu's option for the CPU model that the client names. A saved memory fits only one model, so a VM
// that may be resumed has that of its local root volume. With a shared one, the agent compares the models.
func (b *builder) vmCPUModel() []string {
	if attributes, ok := b.vmSavedIn(); ok && !podmount.IsShared(b.guest.root.Persistent) {
		if model := attributes[vmdefinition.CPUAttribute]; model != "" {
			return []string{"-cpu", escapeHCL(model)}
		}
		return nil
	}
	return optionIf(hasMeta(vmdefinition.CPUMeta, `!= ""`), "-cpu", "meta."+vmdefinition.CPUMeta)
}

// hasMeta returns the condition that the client has a key in its metadata, whose value passes a comparison. Reading a
// missing key is an error, and Nomad has no function that tests for one.
func hasMeta(key, comparison string) string {
	return fmt.Sprintf(`length([for k, v in meta : k if k == %q && v %s]) > 0`, key, comparison)
}

// optionIf returns an option that qemu gets only under a condition. The value is an expression. An expression cannot omit
// its argument, so another option is repeated otherwise.
func optionIf(condition, option, value string) []string {
	return []string{
		fmt.Sprintf(`${%s ? %q : "-action"}`, condition, option),
		fmt.Sprintf(`${%s ? %s : %q}`, condition, value, vmPanicAction),
	}
}

var (
	monValue = regexp.MustCompile(`^chardev=(\w+),mode=(readline|control)$`)
	// monitorOptions has the option for each mode of -mon. Unlike -object, they allow a job nothing but a monitor.
	monitorOptions = map[string]string{"readline": "-monitor", "control": "-qmp"}
)

// monitorsByVersion replaces each -mon in args for qemu 12 and later. qemu 11.1 has deprecated the option, so 12.0 is the
// first version that may lack it. Earlier ones keep it, because allowlists and saved memories rely on it.
func monitorsByVersion(args []string) []string {
	older := qemuBefore("12")
	for i := 1; i < len(args); i++ {
		if m := monValue.FindStringSubmatch(args[i]); m != nil && args[i-1] == "-mon" {
			args[i-1] = fmt.Sprintf(`${%s ? "-mon" : %q}`, older, monitorOptions[m[2]])
			args[i] = fmt.Sprintf(`${%s ? %q : "chardev:%s"}`, older, m[0], m[1])
		}
	}
	return args
}
