package translate

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmboot"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// vmMostCDs is the number of ports of the SATA controller, without that of the root disk.
const vmMostCDs = 5

// vmChoice returns the value of an annotation, which must be one of the given values. The first is the default.
func (b *builder) vmChoice(annotation string, values ...string) string {
	asked, given := b.pod.Annotations[annotation]
	if slices.Contains(values, asked) {
		return asked
	}
	if given {
		b.reject(vmField(annotation), "%q is invalid: use %s", asked, strings.Join(values, " or "))
	}
	return values[0]
}

// vmDrives returns qemu's options for the devices of the root disk and the CDs. The VM boots from a CD only while the
// root disk cannot boot, so an installer runs once.
func (b *builder) vmDrives(c *container) []string {
	const drive = "drive=" + vmspec.RootDrive + ",serial=root,bootindex=1"
	sata := b.vmChoice(AnnotationVMDiskBus, "virtio", "sata") == "sata"
	cds := b.vmCDs(c)
	var args []string
	if sata || len(cds) > 0 {
		args = []string{"-device", "ich9-ahci,id=sata"}
	}
	if sata {
		args = append(args, "-device", "ide-hd,bus=sata.0,"+drive)
	} else {
		args = append(args, "-device", "virtio-blk-pci,"+drive)
	}
	for i, file := range cds {
		args = append(args, "-drive", fmt.Sprintf("file=%s,if=none,id=cd%d,format=raw,media=cdrom,readonly=on", file, i),
			"-device", fmt.Sprintf("ide-cd,bus=sata.%d,drive=cd%d,bootindex=%d", i+1, i, i+2))
	}
	return args
}

// vmCDs returns the files of the CD images in [AnnotationVMCDs], and makes the agent fetch those with a URL.
func (b *builder) vmCDs(c *container) (files []string) {
	field := vmField(AnnotationVMCDs)
	for line := range strings.Lines(b.pod.Annotations[AnnotationVMCDs]) {
		switch words := strings.Fields(line); {
		case len(words) == 0:
		case path.IsAbs(words[0]):
			if file := strings.TrimSpace(line); b.vmPath(field, file) {
				files = append(files, path.Clean(file))
			}
		case !isURL(words[0]) || len(words) > 2 || len(words) == 2 && !checksums.MatchString(words[1]):
			b.reject(field, "%q is invalid: each line must be a path on the Nomad client, or an http(s) URL "+
				"with an optional checksum (sha256:...)", strings.TrimSpace(line))
		default:
			files = append(files, vmspec.CD(len(b.machine.CDs)))
			b.machine.CDs = append(b.machine.CDs, Image{
				Source: words[0], Checksum: strings.Join(words[1:], ""), Policy: string(c.ImagePullPolicy),
				PrivateHosts: b.in.Node.HostAccess.ImageHosts,
			})
		}
	}
	if len(files) > vmMostCDs {
		b.reject(field, "has %d images: use at most %d", len(files), vmMostCDs)
	}
	return files
}

// vmFirmware returns qemu's options for UEFI. Without variables, such as boot entries, the VM can boot only from the
// default path \EFI\BOOT or from a kernel file.
func (b *builder) vmFirmware() (args []string) {
	const codeDrive, varsDrive = "if=pflash,unit=0,format=raw,readonly=on,file=", "if=pflash,unit=1,format=raw,file="
	code, hasCode := b.pod.Annotations[AnnotationVMFirmware]
	switch {
	case code == vmboot.UEFI:
		b.machine.Machine.UEFI = true
		b.constrain(api.Constraint{LTarget: "${meta." + vmdefinition.UEFI.Meta() + "}", Operand: "=", RTarget: "true"})
		args = []string{"-drive", codeDrive + vmspec.FirmwareCode, "-drive", varsDrive + vmspec.FirmwareVars}
	case !hasCode:
	case !path.IsAbs(code):
		b.reject(vmField(AnnotationVMFirmware), "%q is invalid: use %s, or an absolute path on the Nomad client", code, vmboot.UEFI)
	case b.vmPath(vmField(AnnotationVMFirmware), code):
		args = []string{"-drive", codeDrive + path.Clean(code)}
	}
	switch vars, hasVars := b.pod.Annotations[AnnotationVMFirmwareVars]; {
	case !hasVars:
	case code == vmboot.UEFI:
		b.reject(vmField(AnnotationVMFirmwareVars), "the firmware %s has its own variables: remove this annotation", code)
	case !hasCode:
		b.reject(vmField(AnnotationVMFirmwareVars), "requires annotation %s", AnnotationVMFirmware)
	case b.vmPath(vmField(AnnotationVMFirmwareVars), vars):
		b.machine.Machine.FirmwareVars = path.Clean(vars)
		args = append(args, "-drive", varsDrive+vmspec.FirmwareVars)
	}
	return args
}

// vmTPM returns qemu's options for a TPM 2. The agent runs swtpm.
func (b *builder) vmTPM() []string {
	if b.vmChoice(AnnotationVMTPM, "false", "true") != "true" {
		return nil
	}
	b.machine.Machine.TPMUser = b.vmUser() + 1
	return []string{
		"-chardev", "socket,id=swtpm,path=" + vmspec.TPM, "-tpmdev", "emulator,id=tpm,chardev=swtpm",
		"-device", "tpm-crb,tpmdev=tpm",
	}
}

// vmScreen returns qemu's options for VNC. With a tablet, the guest's pointer follows that of the viewer.
func (b *builder) vmScreen(c *container) []string {
	if b.vmChoice(AnnotationVMScreen, "false", "true") != "true" {
		return nil
	}
	for _, p := range c.Ports {
		if p.ContainerPort == vmspec.ScreenPort {
			b.note(fmt.Sprintf("%s.ports[%d]", c.path, p.ContainerPort),
				"port-forward reaches the VM's screen at this port, and not the guest")
		}
	}
	b.machine.Machine.Screen = true
	return []string{"-vnc", "unix:" + vmspec.Screen, "-device", "qemu-xhci", "-device", "usb-tablet"}
}

// vmCard returns qemu's device for the network card.
func (b *builder) vmCard() string {
	if b.vmChoice(AnnotationVMNetworkCard, "virtio", "e1000") == "e1000" {
		return "e1000"
	}
	return "virtio-net-pci"
}
