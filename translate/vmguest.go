package translate

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumesize"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

const (
	vmPodSerial = "pod"
	vmPodDiskMB = 6
	// vmVolumeMB is the disk capacity for a volume without a size limit. The disk file starts small and grows with use.
	vmVolumeMB = 8 << 10
	// serialLength is the maximum length of a virtio disk's serial number (VIRTIO_BLK_ID_BYTES).
	serialLength = 20
)

// guest collects the mount script, files, disks and qemu options for a VM's volumes.
type guest struct {
	// script holds the lines of the mount script. Each line calls a shell function from
	// nomadprovider/vm/guest/apply.sh.
	script []string
	files  []VolumeFile
	disks  []Disk
	args   []string
	// sharedDrives has those of args that are the drive of a writable shared claim.
	sharedDrives []string
	// root is the root volume, and identity its name on the client. Both are zero if there is none.
	root     *vmspec.Root
	identity string
	// hasToken is true if a volume has got the directory for the pod's token.
	hasToken bool
	// onlyFirstFits is true if the pod names no definition, and its disks leave no PCI slots for a later one.
	onlyFirstFits bool
}

// vmVolume adds a volume to a VM. Depending on its type, the volume becomes a disk, a tmpfs in the guest, or a set of
// files that the guest unpacks (see vmPodDisk).
func (b *builder) vmVolume(v *volume) {
	v.source = v.Name
	if v.Name == b.pod.Annotations[AnnotationVMRootVolume] {
		b.vmRootVolume(v)
		return
	}
	if len(b.mountsOf(v.Name)) == 0 {
		return
	}
	switch s := &v.VolumeSource; {
	case s.EmptyDir != nil:
		b.vmEmptyDir(v)
	case s.ConfigMap != nil, s.Secret != nil, s.DownwardAPI != nil, s.Projected != nil:
		v.readOnly, v.source = true, b.vmVolumeDir(v)
		b.addProjectedFiles(v)
		b.guest.script = append(b.guest.script, call("files", v.source))
		for _, f := range v.files {
			b.guest.files = append(b.guest.files, VolumeFile{
				Path: "volumes/" + v.source + "/" + f.path, Item: f.item, Data: f.data, Mode: f.mode & 0o777,
			})
		}
	case s.PersistentVolumeClaim != nil, s.Ephemeral != nil:
		b.vmClaim(v)
	case s.HostPath != nil:
		b.reject(v.field, "hostPath volumes are not supported for VMs")
	default:
		b.reject(v.field, "%s", unsupportedVolume(s))
	}
}

// vmEmptyDir adds an emptyDir volume to a VM. With medium Memory, the volume is in the guest's memory. Otherwise, it
// is a disk that keeps its data when the VM restarts.
func (b *builder) vmEmptyDir(v *volume) {
	e := v.EmptyDir
	var limit int64
	if e.SizeLimit != nil {
		if err := volumesize.Check(*e.SizeLimit); err != nil {
			b.reject(v.field+".emptyDir.sizeLimit", "%v", err)
		}
		limit = diskMB(*e.SizeLimit)
	}
	switch e.Medium {
	case corev1.StorageMediumMemory:
		options := "mode=0777"
		if limit > 0 {
			options += fmt.Sprintf(",size=%dm", limit)
		}
		b.note(v.field+".emptyDir.medium", "the volume uses the VM's memory and is lost when the guest reboots")
		b.guest.script = append(b.guest.script, call("memory", v.Name, options))
	case corev1.StorageMediumDefault:
		if limit == 0 {
			limit = vmVolumeMB
		}
		file, serial := "local/vol-"+v.Name+".qcow2", vmSerial(v.Name)
		b.guest.disks = append(b.guest.disks, Disk{Path: file, SizeMB: limit})
		b.guest.args = append(b.guest.args,
			"-drive", "file="+file+",if=none,id="+"vol-"+v.Name+",format=qcow2,discard=unmap",
			"-device", "virtio-blk-pci,drive=vol-"+v.Name+",serial="+serial)
		b.guest.script = append(b.guest.script, call("disk", v.Name, serial))
	default:
		b.reject(v.field+".emptyDir.medium", "huge pages are not supported on Nomad")
	}
}

// vmSerial returns the serial number of a volume's disk. Usually this is the volume's name. If the name is too long or
// reserved, the serial number is the start of the name plus a hash.
func vmSerial(name string) string {
	if len(name) <= serialLength && !slices.Contains([]string{"root", "seed", vmPodSerial}, name) {
		return name
	}
	sum := sha256.Sum256([]byte(name))
	const tail = 8
	return name[:min(len(name), serialLength-tail-1)] + "-" + hex.EncodeToString(sum[:])[:tail]
}

// vmMounts adds the container's volumeMounts to the script that runs in the guest.
func (b *builder) vmMounts(c *container) {
	for i := range c.VolumeMounts {
		m := &c.VolumeMounts[i]
		field := c.path + ".volumeMounts[" + m.MountPath + "]"
		v := b.volumes[m.Name]
		if v == nil {
			b.reject(field, "the pod has no volume %q: add it to spec.volumes", m.Name)
			continue
		}
		target := path.Clean("/" + m.MountPath)
		if m.MountPath == "" || target == "/" || strings.Contains(target, "\n") {
			b.reject(field, "mount path %q is not valid", m.MountPath)
			continue
		}
		if nonDefault(m.MountPropagation, corev1.MountPropagationNone) {
			b.reject(field+".mountPropagation", "is not supported for VMs")
		}
		if m.RecursiveReadOnly != nil && *m.RecursiveReadOnly == corev1.RecursiveReadOnlyEnabled {
			b.reject(field+".recursiveReadOnly", "Enabled is not supported on Nomad")
		}
		sub, ok := b.subPath(c, m)
		if !ok {
			continue
		}
		source := path.Join(v.source, sub)
		kind, mode := "disks/", "rw"
		if v.EmptyDir == nil && ClaimName(b.pod, v.Volume) == "" {
			kind = "volumes/"
		}
		if m.ReadOnly || v.readOnly {
			mode = "ro"
		}
		b.guest.script = append(b.guest.script, call("show", kind+source, target, mode))
	}
}

// vmPodDisk returns the disk with a tar archive for the guest: the mount script, volume files, environment and command.
func (b *builder) vmPodDisk(c *container) Disk {
	d := Disk{
		Path: vmspec.PodDisk, Memory: true, SizeMB: vmPodDiskMB, Archive: true, Program: b.vmProgram(c),
		Files: []VolumeFile{{Path: "mounts", Data: strings.Join(b.guest.script, ""), Mode: 0o600}},
	}
	d.Files = append(d.Files, b.guest.files...)
	return d
}

// vmProgram returns the process inside the VM.
func (b *builder) vmProgram(c *container) *Program {
	p := b.program(c)
	p.Dir, p.Message = c.WorkingDir, cmp.Or(c.TerminationMessagePath, corev1.TerminationMessagePathDefault)
	return p
}

// vmExitOptions returns the extra qemu options for a VM whose pod spec has a command. They add a serial port, on which
// the guest reports the exit code, and a control socket for the agent.
func vmExitOptions() []string {
	return []string{
		"-chardev", "socket,id=exit,path=" + vmspec.ExitPort + ",server=on,wait=off,logfile=" + vmspec.Exit,
		"-serial", "chardev:exit",
		"-chardev", "socket,id=end,path=" + vmspec.QMPMonitor + ",server=on,wait=off", "-mon", "chardev=end,mode=control",
	}
}

// vmGuestProgram returns qemu's options for the disk and the port of the guest program. The agent makes that disk. The
// port has a controller of its own, because a memory of the first definition does not fit Nomad's with a further port.
func vmGuestProgram() []string {
	return []string{
		"-drive", "file=" + guestapi.Disk + ",if=none,id=guest,format=raw,readonly=on",
		"-device", "virtio-blk-pci,drive=guest,serial=" + guestapi.DiskSerial,
		"-chardev", "socket,id=guest,path=" + guestapi.Socket + ",server=on,wait=off",
		"-device", "virtio-serial-pci,id=guest-serial,max_ports=2",
		"-device", "virtserialport,bus=guest-serial.0,chardev=guest,name=" + guestapi.Port,
	}
}

// call returns a line of shell script that calls a function.
func call(function string, words ...string) string {
	for _, w := range words {
		function += " '" + strings.ReplaceAll(w, "'", `'\''`) + "'"
	}
	return function + "\n"
}
