package translate

import (
	"path"
	"regexp"
	"slices"
	"strings"
)

// pciAddress is domain:bus:device.function, as lspci -D prints it.
var pciAddress = regexp.MustCompile(`^[0-9a-f]{4}:[0-9a-f]{2}:[01][0-9a-f]\.[0-7]$`)

// ValidPCIAddress reports whether s is a complete PCI address, such as 0000:01:00.0.
func ValidPCIAddress(s string) bool { return pciAddress.MatchString(s) }

// vmHugePages returns qemu's options for using the client's huge pages. qemu allocates all of the guest's memory when
// it starts. If it allocated pages on demand, it would die of SIGBUS when the client runs out of huge pages.
func (b *builder) vmHugePages() []string {
	asked, given := b.pod.Annotations[AnnotationVMHugePages]
	field, dir := "metadata.annotations["+AnnotationVMHugePages+"]", b.in.Node.HostAccess.HugePages
	switch {
	case !given || asked == "false":
		return nil
	case asked != "true":
		b.reject(field, "%q is invalid: use true or false", asked)
	case dir == "":
		b.reject(field, "huge pages are not allowed: set virtualNodes[].hostAccess.hugePages to the directory where clients "+
			"mount them")
	}
	return []string{"-mem-path", path.Clean(dir), "-mem-prealloc"}
}

// vmPCIDevices returns qemu's options that pass PCI devices of the client through to the VM.
func (b *builder) vmPCIDevices() (args []string) {
	asked, given := b.pod.Annotations[AnnotationVMPCIDevices]
	if !given {
		return nil
	}
	field := "metadata.annotations[" + AnnotationVMPCIDevices + "]"
	for _, a := range strings.Split(asked, ",") {
		a = strings.ToLower(strings.TrimSpace(a))
		switch {
		case !ValidPCIAddress(a):
			b.reject(field, "%q is not the address of a PCI device, such as 0000:3b:00.0", a)
		case !slices.Contains(b.in.Node.HostAccess.PCIDevices, a):
			b.reject(field, "device %s of the Nomad client is not allowed: add it to virtualNodes[].hostAccess.pciDevices", a)
		case slices.Contains(args, "vfio-pci,host="+a):
			b.reject(field, "device %s is listed twice", a)
		default:
			args = append(args, "-device", "vfio-pci,host="+a)
		}
	}
	return args
}
