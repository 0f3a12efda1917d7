package translate

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// vmDefinition returns the version of the machine. A VM that may be resumed must not get an earlier one than its memory
// has, whichever clients are ready at the moment. A root volume keeps the hardware that its guest knows.
func (b *builder) vmDefinition() int {
	if version, err := strconv.Atoi(b.pod.Annotations[AnnotationVMDefinition]); err == nil {
		return version
	} else if b.in.EarlierMachine {
		return vmdefinition.Second
	}
	ofAgents, root := vmdefinition.For(cmp.Or(b.in.Node.Agent, b.in.Node.NewestAgent)), b.guest.root
	switch attributes, saved := b.vmSavedIn(); {
	case root == nil || b.in.Claims[root.Claim].Volume == nil: // the latter in a dry run
		if b.pod.Annotations[annotationVMCPUFeatures] != "" {
			return vmdefinition.Third
		}
		return max(ofAgents, min(b.in.Node.VMDefinition, vmdefinition.Latest))
	case !saved:
		if csi := b.in.Claims[root.Claim].Volume.CSI; csi != nil && !podmount.IsShared(root.Persistent) &&
			vmdefinition.Of(csi.VolumeAttributes) >= vmdefinition.Third {
			return vmdefinition.Of(csi.VolumeAttributes)
		}
		return ofAgents
	case podmount.IsShared(root.Persistent): // any client may have saved the memory
		return vmdefinition.For(max(b.in.Node.Agent, b.in.Node.NewestAgent))
	default:
		return vmdefinition.Of(attributes)
	}
}

// checkVMDefinition rejects an unknown version in [AnnotationVMDefinition].
func (b *builder) checkVMDefinition() {
	var known []string
	for version := vmdefinition.First; version <= vmdefinition.Latest; version++ {
		known = append(known, strconv.Itoa(version))
	}
	b.vmChoice(AnnotationVMDefinition, known...)
}

// vmAdditions returns the arguments of qemu that the first definition lacks; see [vmdefinition.Second]. They are
// escaped already.
func (b *builder) vmAdditions() []string {
	if b.vmDefinition() < vmdefinition.Second {
		return nil
	}
	args := []string{"-device", vmdefinition.RandomSource}
	if b.guest.root == nil {
		args = append(args, vmControlSocket()...)
	}
	args = append(args, vmGuestProgram()...)
	return slices.Concat(monitorsByVersion(escapeAll(args)), b.vmFirmwareOptions())
}

// vmSlots is the number of PCI slots that the chipset, the graphics card and Nomad's driver leave free.
const vmSlots = 28

// inSlot matches the value of -device for the devices that take a PCI slot.
var inSlot = regexp.MustCompile(`^([a-z-]+-pci|e1000|ich9-ahci|qemu-xhci)(,|$)`)

// checkVMSlots rejects a machine with which qemu would not start, because it has too many devices.
func (b *builder) checkVMSlots(first, additions []string) {
	count := func(args []string) (n int) {
		for i := 1; i < len(args); i++ {
			if args[i-1] == "-device" && inSlot.MatchString(args[i]) {
				n++
			}
		}
		return n
	}
	if excess := count(first) + count(additions) - vmSlots; excess > 0 {
		fix := "use fewer claims and emptyDirs"
		if count(first) <= vmSlots {
			fix += ", or set annotation " + AnnotationVMDefinition + " to 1"
			b.guest.onlyFirstFits = b.pod.Annotations[AnnotationVMDefinition] == ""
		}
		b.reject("spec.volumes", "each disk needs a PCI slot, and the VM has %d too few: %s", excess, fix)
	}
}

// jobOfFirstDefinition translates a VM that has too many disks for the second definition. Earlier releases ran it.
func jobOfFirstDefinition(pod *corev1.Pod, in Inputs) (*Result, error) {
	pod = pod.DeepCopy()
	metav1.SetMetaDataAnnotation(&pod.ObjectMeta, AnnotationVMDefinition, strconv.Itoa(vmdefinition.First))
	b := newBuilder(pod, in)
	b.note("spec.volumes", "the disks leave no PCI slots for the guest program and the random source, so the VM has "+
		"version 1 of the machine: use fewer claims and emptyDirs")
	return b.build()
}

// vmControlSocket returns qemu's options for [vmspec.Control].
func vmControlSocket() []string {
	return []string{
		"-chardev", "socket,id=control,path=" + vmspec.Control + ",server=on,wait=off",
		"-mon", "chardev=control,mode=control",
	}
}

// vmFirmwareOptions returns the options for the UUID and against the ACPI sleep states, on a client that allows them.
func (b *builder) vmFirmwareOptions() []string {
	power := "PIIX4_PM" // qemu warns about a device that the machine lacks
	if strings.Contains(thirdMachine{b: b}.machineType(), "q35") {
		power = "ICH9-LPC"
	}
	allowed := hasMeta(vmdefinition.FirmwareMeta, `== "true"`)
	return slices.Concat(
		optionIf(allowed, "-uuid", strconv.Quote(b.vmUUID())),
		optionIf(allowed, "-global", strconv.Quote(power+".disable_s3=1")),
		optionIf(allowed, "-global", strconv.Quote(power+".disable_s4=1")))
}

// vmUUID derives the UUID of the machine from its identity. It has version 8 (RFC 9562).
func (b *builder) vmUUID() string {
	id := sha256.Sum256([]byte("uuid " + b.vmIdentity()))
	id[6], id[8] = id[6]&0x0f|0x80, id[8]&0x3f|0x80
	// cloud-init takes a machine for one of Amazon if its UUID begins with ec2, in either byte order.
	id[0], id[3] = id[0]&0x7f, id[3]&0x7f
	return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:16])
}
