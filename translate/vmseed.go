package translate

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

const annotationVM = Domain + "/vm-"

// Annotations of VM pods.
const (
	// AnnotationVMUserData is the user-data for cloud-init.
	AnnotationVMUserData = annotationVM + "user-data"
	// AnnotationVMUserDataFrom names the pod's Secret or ConfigMap volume that contains the user-data: VOLUME or
	// VOLUME/KEY. The default key is user-data. The annotation cannot name a Secret or ConfigMap directly, because a
	// node may read only the objects that the pod's spec refers to.
	AnnotationVMUserDataFrom = annotationVM + "user-data-from"
	// AnnotationVMNetworkConfig is the network-config for cloud-init. By default, it is generated from the pod's DNS
	// settings.
	AnnotationVMNetworkConfig = annotationVM + "network-config"
	// AnnotationVMNetwork selects qemu's network mode: "user" ([VMNetworkUser]) or "tap" ([VMNetworkTap]).
	AnnotationVMNetwork = annotationVM + "network"
	// AnnotationVMSSHKeys are the public keys for the image's default user, one per line.
	AnnotationVMSSHKeys = annotationVM + "ssh-keys"
	// AnnotationVMKernel is the path of a kernel file on the Nomad client. qemu boots this kernel directly.
	AnnotationVMKernel = annotationVM + "kernel"
	// AnnotationVMInitrd is the file on the Nomad client with the initial RAM disk for AnnotationVMKernel.
	AnnotationVMInitrd = annotationVM + "initrd"
	// AnnotationVMCmdline is the kernel's command line.
	AnnotationVMCmdline = annotationVM + "cmdline"
	// AnnotationVMFirmware is "uefi" for the UEFI firmware (OVMF) of the Nomad client, or a file there with another one.
	// By default, the VM boots with BIOS.
	AnnotationVMFirmware = annotationVM + "firmware"
	// AnnotationVMReady defines when a VM counts as started. The value "agent" waits for the guest agent. The value
	// "cloud-init" waits until cloud-init has finished.
	AnnotationVMReady = annotationVM + "ready"
	// AnnotationVMImagePath is the path of the VM's disk file in a container image. Without the annotation, the image
	// must have exactly one file below /disk, and the VM uses that file.
	AnnotationVMImagePath = annotationVM + "image-path"
	// AnnotationVMCPUTopology is the CPU topology of the VM: sockets,cores,threads.
	AnnotationVMCPUTopology = annotationVM + "cpu-topology"
	// AnnotationVMHugePages is "true" if the VM uses the client's huge pages ([HostAccess].HugePages).
	AnnotationVMHugePages = annotationVM + "hugepages"
	// AnnotationVMPCIDevices lists the addresses of the client's PCI devices that the VM uses, separated by commas.
	// [HostAccess].PCIDevices must allow each of them.
	AnnotationVMPCIDevices = annotationVM + "pci-devices"
	// AnnotationVMRootVolume names the pod's volume that has the root disk. The volume must be a claim.
	AnnotationVMRootVolume = annotationVM + "root-volume"
	// AnnotationVMOnStop is "suspend" if the end of the pod saves the VM's memory in the root volume. The default is
	// "shutdown". With "on-request", the VM shuts down, unless the running pod's annotation changes to "suspend".
	AnnotationVMOnStop = annotationVM + "on-stop"
	// AnnotationVMScreen is "true" if port-forward reaches the VM's screen (VNC) at port 5900.
	AnnotationVMScreen = annotationVM + "screen"
	// AnnotationVMFirmwareVars is a file on the Nomad client with the initial UEFI variables. The VM gets a copy.
	AnnotationVMFirmwareVars = annotationVM + "firmware-vars"
	// AnnotationVMTPM is "true" if the VM has a TPM 2.
	AnnotationVMTPM = annotationVM + "tpm"
	// AnnotationVMCDs lists CD images, one on each line: a file on the Nomad client, or a URL and an optional checksum.
	AnnotationVMCDs = annotationVM + "cds"
	// AnnotationVMDiskBus is the bus of the root disk: "virtio" or "sata".
	AnnotationVMDiskBus = annotationVM + "disk-bus"
	// AnnotationVMNetworkCard is the model of the network card: "virtio" or "e1000".
	AnnotationVMNetworkCard = annotationVM + "network-card"
	// AnnotationVMDefinition is the version of the machine. By default, it follows from the root volume and the clients.
	AnnotationVMDefinition = annotationVM + "definition"
)

// The files of cloud-init's NoCloud data source.
const (
	seedUserData      = "user-data"
	seedMetaData      = "meta-data"
	seedNetworkConfig = "network-config"
	seedLabel         = "cidata"
)

// volumeObject returns the Secret or ConfigMap of a volume. The name is empty if the pod has no such volume.
func volumeObject(pod *corev1.Pod, volume string) (kind objectKind, name string) {
	for _, v := range pod.Spec.Volumes {
		switch {
		case v.Name == volume && v.Secret != nil:
			return kindSecret, v.Secret.SecretName
		case v.Name == volume && v.ConfigMap != nil:
			return kindConfigMap, v.ConfigMap.Name
		}
	}
	return "", ""
}

// vmSeed returns the disk with the NoCloud data source for cloud-init. The agent never updates this disk, because
// cloud-init reads it only when the pod's VM boots for the first time.
func (b *builder) vmSeed() Disk {
	d := Disk{Path: vmspec.SeedDisk, Memory: true, Label: seedLabel}
	add := func(name string, f VolumeFile) {
		f.Path, f.Mode = name, 0o400
		d.Files = append(d.Files, f)
	}
	b.boot.userData = b.problemsOf(vmField(AnnotationVMUserDataFrom), func() { add(seedUserData, b.vmUserData()) })
	add(seedMetaData, VolumeFile{Data: b.vmMetaData()})
	network := b.pod.Annotations[AnnotationVMNetworkConfig]
	if network == "" {
		network = b.vmNetworkConfig()
	}
	add(seedNetworkConfig, VolumeFile{Data: network})
	return d
}

// vmUserData returns the file with cloud-init's user-data.
func (b *builder) vmUserData() VolumeFile {
	const none = "#cloud-config\n{}\n"
	inline, from := b.pod.Annotations[AnnotationVMUserData], b.pod.Annotations[AnnotationVMUserDataFrom]
	field := "metadata.annotations[" + AnnotationVMUserDataFrom + "]"
	volume, key, _ := strings.Cut(from, "/")
	key = cmp.Or(key, seedUserData)
	switch kind, name := volumeObject(b.pod, volume); {
	case from == "" && inline == "":
		return VolumeFile{Data: none}
	case from == "":
		return VolumeFile{Data: inline}
	case inline != "":
		b.reject(field, "cannot be combined with %s: remove one of them", AnnotationVMUserData)
	case name == "":
		b.reject(field, "spec.volumes has no Secret or ConfigMap volume %q: add one, and use VOLUME or VOLUME/KEY", volume)
	default:
		if keys, known := b.objectKeys(kind, name, false); known && !slices.Contains(keys, key) {
			b.addMissing("couldn't find key %s in %s %s/%s", key, kind, b.pod.Namespace, name)
		}
		return VolumeFile{Item: b.fileItems.add(kind.item(name, key, false))}
	}
	return VolumeFile{}
}

// vmMetaData returns cloud-init's meta-data file. cloud-init expects YAML, but JSON is also valid YAML.
func (b *builder) vmMetaData() string {
	m := map[string]any{"instance-id": b.vmIdentity(), "local-hostname": b.hostname()}
	var keys []string
	for _, line := range strings.Split(b.pod.Annotations[AnnotationVMSSHKeys], "\n") {
		if line = strings.TrimSpace(line); line != "" {
			keys = append(keys, line)
		}
	}
	if len(keys) > 0 {
		m["public-keys"] = keys
	}
	return asJSON(m)
}

// vmNetworkConfig returns cloud-init's network-config. cloud-init reads this file only once, but the guest's address
// may change when the Nomad client reboots. So the guest uses DHCP.
func (b *builder) vmNetworkConfig() string {
	card := map[string]any{"match": map[string]any{"macaddress": b.vmMAC().String()}, "set-name": "eth0", "dhcp4": true}
	if d := b.group.Networks[0].DNS; d != nil && len(d.Servers) > 0 {
		// Set the pod's name servers here, too. qemu's DHCP server leads only to the first one.
		card["dhcp4-overrides"] = map[string]any{"use-dns": false}
		card["nameservers"] = map[string]any{"addresses": d.Servers, "search": append([]string{}, d.Searches...)}
	}
	ethernets := map[string]any{"eth0": card}
	lanCard{b: b}.configure(ethernets)
	return asJSON(map[string]any{"version": 2, "ethernets": ethernets})
}

func asJSON(v any) string {
	data, _ := json.Marshal(v) // cannot fail for strings, lists and maps
	return string(data) + "\n"
}
