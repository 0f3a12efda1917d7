package translate

import (
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumesize"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

const (
	// vmRootDisk is the path of the VM's root disk.
	vmRootDisk = "local/root.qcow2"
	// vmUnusedDisk is a dummy disk for image_path, a required option of Nomad's qemu driver. We cannot pass the root
	// disk there, because the drive ID would then depend on the Nomad version.
	vmUnusedDisk = vmdefinition.UnusedDisk
	// vmNoImage is the image name for an empty disk.
	vmNoImage = "scratch"
	// vmEmptyDiskMB is the default size of an empty disk. The disk file grows when it is written.
	vmEmptyDiskMB = 1024
)

// vmDisks sets the VM's disks and returns qemu's options for them. Without a root volume, the root disk is in the
// allocation's directory, so Nomad deletes it with the allocation. It is then a copy-on-write layer on top of the image.
func (b *builder) vmDisks(c *container) []string {
	root := Disk{Path: vmRootDisk, SizeMB: b.vmRootSize(c)}
	b.boot.image = b.problemsOf(c.path+".image", func() { b.vmImage(c, &root) })
	b.machine.Disks = []Disk{{Path: vmUnusedDisk, SizeMB: 1}}
	args := []string{"-drive", "file=" + vmRootDisk + ",if=none,id=" + vmspec.RootDrive}
	if b.guest.root != nil {
		b.machine.Machine.Root, args = b.vmRoot(root)
	} else {
		b.machine.Disks = append(b.machine.Disks, root)
	}
	b.machine.Disks = slices.Concat(b.machine.Disks, []Disk{b.vmSeed(), b.vmPodDisk(c)}, b.guest.disks)
	c.config["image_path"] = vmUnusedDisk
	c.config["drive_interface"] = "none"
	return slices.Concat(args, b.vmDrives(c), []string{
		"-drive", "file=" + vmspec.SeedDisk + ",if=none,id=seed,format=raw,readonly=on",
		"-device", "virtio-blk-pci,drive=seed,serial=seed",
		"-drive", "file=" + vmspec.PodDisk + ",if=none,id=pod,format=raw,readonly=on",
		"-device", "virtio-blk-pci,drive=pod,serial=" + vmPodSerial,
	}, b.vmVolumeArgs())
}

// vmVolumeArgs returns qemu's options for the disks of volumes.
func (b *builder) vmVolumeArgs() []string {
	args := slices.Clone(b.guest.args)
	for i, arg := range args {
		if slices.Contains(b.guest.sharedDrives, arg) && b.vmDefinition() >= vmdefinition.Second {
			args[i] += vmdefinition.OpenOnce
		}
	}
	return args
}

// vmRootSize returns the size of the root disk in MiB: the container's ephemeral-storage limit, or else its request.
// If neither is set, it returns 0, and the disk gets the size of the image.
func (b *builder) vmRootSize(c *container) int64 {
	for _, list := range []corev1.ResourceList{c.Resources.Limits, c.Resources.Requests} {
		if q, ok := list[corev1.ResourceEphemeralStorage]; ok && !q.IsZero() {
			if err := volumesize.Check(q); err != nil {
				b.reject(c.path+".resources", "ephemeral-storage, the size of the root disk, %v", err)
			}
			return diskMB(q)
		}
	}
	return 0
}

// diskMB returns the size of a disk in MiB. Other provisioners give a volume any capacity, such as 8Ei for "no limit".
func diskMB(q resource.Quantity) int64 {
	if volumesize.Check(q) != nil {
		return volumesize.Largest / mebi
	}
	return toMB(q)
}

// vmPath reports whether a VM may use the given file on the Nomad client. If not, it rejects the field.
func (b *builder) vmPath(field, file string) bool {
	switch {
	case !path.IsAbs(file), slices.Contains(strings.Split(file, "/"), ".."), strings.ContainsAny(file, ",\n"):
		b.reject(field, "%q must be an absolute path on the Nomad client, without '..' and commas", file)
	case !under(path.Clean(file), b.in.Node.HostAccess.ImagePaths):
		b.reject(field,
			"path %s of the Nomad client is not allowed: add its directory to virtualNodes[].hostAccess.imagePaths",
			path.Clean(file))
	default:
		return true
	}
	return false
}

// vmKernel returns qemu's options for direct kernel boot, if the pod asks for it. The kernel is a file on the Nomad
// client.
func (b *builder) vmKernel(c *container) (args []string) {
	kernel := b.pod.Annotations[AnnotationVMKernel]
	for _, f := range []struct{ annotation, option string }{
		{AnnotationVMKernel, "-kernel"}, {AnnotationVMInitrd, "-initrd"},
	} {
		file, field := b.pod.Annotations[f.annotation], "metadata.annotations["+f.annotation+"]"
		switch {
		case file == "":
		case kernel == "":
			b.reject(field, "requires annotation %s", AnnotationVMKernel)
		case b.vmPath(field, file):
			args = append(args, f.option, path.Clean(file))
		}
	}
	switch line, given := b.pod.Annotations[AnnotationVMCmdline]; {
	case given && kernel == "":
		b.reject("metadata.annotations["+AnnotationVMCmdline+"]", "requires annotation %s", AnnotationVMKernel)
	case given:
		args = append(args, "-append", line)
	}
	_, hasRoot := b.pod.Annotations[AnnotationVMRootVolume] // an earlier pod may have installed a system
	if kernel == "" && c.Image == vmNoImage && !hasRoot && strings.TrimSpace(b.pod.Annotations[AnnotationVMCDs]) == "" {
		b.reject(c.path+".image", "an empty disk cannot boot: set a kernel in annotation %s, or a CD in %s",
			AnnotationVMKernel, AnnotationVMCDs)
	}
	return args
}
