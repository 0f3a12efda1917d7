package translate

import (
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"
	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podsize"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/sharedvolume"
)

const (
	// GroupName is the name of the only task group in a pod's job.
	GroupName = "pod"

	// LayoutVersion is the first version of the structure of the Nomad jobs. [LayoutInputs] is the second. The version
	// appears in each job's description. All releases must read all older jobs.
	LayoutVersion = 1

	// Domain is the prefix of this project's annotations, labels and condition types.
	Domain = "nomad-kubelet.io"

	// AnnotationConstraints and AnnotationAffinities control which Nomad client runs the pod. They are YAML lists
	// of {attribute, operator, value}, as in Nomad's constraint and affinity blocks. An affinity also has a weight
	// from -100 to 100.
	AnnotationConstraints = Domain + "/constraints"
	AnnotationAffinities  = Domain + "/affinities"
	// AnnotationJob contains the ID of the pod's Nomad job.
	AnnotationJob = Domain + "/job"
	// AnnotationAllocation contains the ID of the pod's Nomad allocation.
	AnnotationAllocation = Domain + "/allocation"
	// AnnotationClient contains the name of the pod's Nomad client.
	AnnotationClient = Domain + "/client"
	// AnnotationUI is the URL of the allocation in Nomad's UI.
	AnnotationUI = Domain + "/ui"
	// AnnotationImageChecksum is the checksum ("sha256:...") of a VM's disk image that is downloaded from a URL.
	AnnotationImageChecksum = Domain + "/image-checksum"
)

// NetworkMode is the network of the pods of a virtual node.
type NetworkMode string

// The network modes of a virtual node.
const (
	// NetworkBridge is Nomad's bridge network. Pods get an address that is local to the client.
	NetworkBridge NetworkMode = "bridge"
	// NetworkHost puts pods into the network namespace of their client.
	NetworkHost NetworkMode = "host"
	// NetworkNetbridge is the pod network of docs/network/setup.md. Pods get an address that the cluster and all
	// clients can reach.
	NetworkNetbridge NetworkMode = "cni/netbridge"
)

// CNI returns the name of the CNI network for a mode of the form "cni/NAME". ok is false for other modes.
func (m NetworkMode) CNI() (name string, ok bool) { return strings.CutPrefix(string(m), "cni/") }

// NetbridgeMeta is a key in the metadata of Nomad clients. Its value is "ready" if the client's pod network works.
const (
	NetbridgeMeta  = "netbridge"
	NetbridgeReady = "ready"
)

// AgentMeta is the key of the Nomad client metadata that holds the version of the agent (nomadprovider/agent).
// OldestAgent is the lowest version that nomad-kubelet accepts.
const (
	AgentMeta   = "nomad_kubelet_agent"
	OldestAgent = agentversion.Pods
)

// AcceleratorMeta is the key of the Nomad client metadata that tells how the client runs VMs. The value is
// AcceleratorKVM or AcceleratorTCG (emulation).
const (
	AcceleratorMeta = "qemu_accelerator"
	AcceleratorKVM  = "kvm"
	AcceleratorTCG  = "tcg"
)

// HostAccess lists what pods of a virtual node may use on their Nomad client. The zero value allows nothing.
type HostAccess struct {
	// HostPaths are the directories that hostPath volumes may be in.
	HostPaths []string `json:"hostPaths,omitempty"`
	// Privileged allows privileged containers.
	Privileged bool `json:"privileged,omitempty"`
	// Capabilities are the Linux capabilities (without CAP_) that containers may add to Docker's default set.
	Capabilities []string `json:"capabilities,omitempty"`
	// HostNetwork allows pods to use the client's network namespace.
	HostNetwork bool `json:"hostNetwork,omitempty"`
	// HostPID allows pods to use the client's process namespace.
	HostPID bool `json:"hostPID,omitempty"`
	// HostIPC allows pods to use the client's IPC namespace.
	HostIPC bool `json:"hostIPC,omitempty"`
	// HostPorts allows containers to use ports of the client.
	HostPorts bool `json:"hostPorts,omitempty"`
	// Sysctls are the kernel parameters that pods may set in addition to Kubernetes' safe set.
	Sysctls []string `json:"sysctls,omitempty"`
	// Unconfined allows SELinux options. It also allows the profile types Unconfined and Localhost for seccomp and
	// AppArmor.
	Unconfined bool `json:"unconfined,omitempty"`
	// ImagePaths are the directories on clients that may contain disk images, kernels and firmware of VMs.
	ImagePaths []string `json:"imagePaths,omitempty"`
	// HugePages is the directory where clients mount their huge pages (hugetlbfs). Without this setting, VMs cannot use
	// them.
	HugePages string `json:"hugePages,omitempty"`
	// PCIDevices lists the PCI addresses that VMs may use directly, such as 0000:3b:00.0. Each device must be bound to
	// the vfio-pci driver on the Nomad client. The guest has full control over the device.
	PCIDevices []string `json:"pciDevices,omitempty"`
	// LANs are the networks of the site in which a VM may have a card. NetworkPolicies do not hold there.
	LANs []LAN `json:"lans,omitempty"`
	// ImageHosts lists private hosts from which VMs may download disk images. Public hosts are always allowed.
	ImageHosts []string `json:"imageHosts,omitempty"`
	// ImageCache has no effect. The agent always caches disk images, next to Nomad's allocations.
	ImageCache string `json:"imageCache,omitempty"`
	// NFSServers are the names and addresses of the NFS servers whose volumes clients may mount.
	NFSServers []string `json:"nfsServers,omitempty"`
	// NFSPaths are the directories, as SERVER:/PATH, that an nfs volume in a pod's own spec may be in.
	NFSPaths []string `json:"nfsPaths,omitempty"`
	// CSIDrivers are the cluster's CSI drivers whose volumes clients may mount. Each needs its node plugin on the
	// clients.
	CSIDrivers []string `json:"csiDrivers,omitempty"`
}

// LAN is a network of the site.
type LAN struct {
	// Name is the value for the annotation nomad-kubelet.io/vm-lan.
	Name string `json:"name"`
	// Device is the Ethernet device with which clients reach the LAN, such as eth0 or eth0.20.
	Device string `json:"device"`
	// Namespaces are those whose VMs may use the LAN.
	Namespaces []string `json:"namespaces"`
}

// Shared returns the part that is about the cluster's volumes.
func (h HostAccess) Shared() sharedvolume.Access {
	return sharedvolume.Access{NFSServers: h.NFSServers, NFSPaths: h.NFSPaths, CSIDrivers: h.CSIDrivers}
}

// Runtime defines what a RuntimeClass means on a virtual node. It is an entry of virtualNodes[].runtimes.
type Runtime struct {
	// Driver is the Nomad task driver: docker, qemu, or mock_driver, which only simulates containers.
	Driver string `json:"driver"`
	// Config is the operator's configuration of the task driver. It overrides the keys that nomad-kubelet sets.
	Config map[string]any `json:"config,omitempty"`
	// Sandbox runs the containers in gVisor. It requires the driver docker.
	Sandbox bool `json:"sandbox,omitempty"`
	// VMPod runs the containers of each pod in one VM (docs/pods/vm-pods.md). It requires the driver docker.
	VMPod bool `json:"vmPod,omitempty"`
	// AllowEmulation lets the pods of vmPod, and VMs that take the place of a sandbox, run on clients without KVM. That
	// is slow, and no security boundary.
	AllowEmulation bool `json:"allowEmulation,omitempty"`
	// KernelRights allows added capabilities and Unconfined with sandbox or vmPod, and with vmPod also privileged and all
	// sysctls. They hold only in the pod's own kernel. Default: defaultKernelRights.
	KernelRights *bool `json:"kernelRights,omitempty"`
}

// NodeProfile describes the virtual node of a pod.
type NodeProfile struct {
	// Name is the name of the virtual node in Kubernetes.
	Name string
	// VirtualNode is set only for the Node of a single client. It is the name of the virtual node in the configuration.
	VirtualNode string
	// Client is the ID of that client, or empty while no client has this Node.
	Client string
	// NodePerClient is true if kube-scheduler chooses the client, also in a dry run.
	NodePerClient bool
	// Labels are those of the configuration.
	Labels map[string]string
	// Limits caps the sum of the requests of the pods on all Nodes of the virtual node.
	Limits corev1.ResourceList
	// Region, Namespace and NodePool define where the jobs run in Nomad.
	Region, Namespace, NodePool string
	// Datacenters are the Nomad datacenters for the jobs. Empty means all ("*").
	Datacenters []string
	Network     NetworkMode
	// MHzPerCore converts CPU cores to MHz, which is Nomad's unit for CPU.
	MHzPerCore int
	// MemoryOversubscription is true if Nomad allows a memory limit (memory_max) above the reserved memory. If true, a
	// container reserves its memory request. If false, it reserves its whole limit.
	MemoryOversubscription bool
	// Nomad is the lowest version among the Nomad servers and the clients of the node pool. It is empty if unknown. See
	// [NodeProfile.NomadHas].
	Nomad string
	// NomadServers is the lowest version among the Nomad servers. If it is empty, Nomad applies.
	NomadServers string
	// Agent is the lowest version among the agents on the ready clients, or 0 if it is unknown.
	Agent int
	// PauseContainers is true if a ready client cannot run pods without a pause container.
	PauseContainers bool
	// NewestAgent is the highest version among the agents of the whole pool, also on clients that are not ready.
	NewestAgent int
	// VMDefinition is the latest version of a VM's machine that the ready clients can run. With 0, Agent decides.
	VMDefinition int
	// Priority is the Nomad priority of all jobs of all pods. With 0, it follows the priority of each pod.
	Priority int
	// PodsPerClient is the maximum number of the node's pods on one client, or 0 for no limit.
	PodsPerClient int
	// ProcessLimit is the maximum number of processes and threads in a container. 0 or less means no limit.
	ProcessLimit int64
	// KVM is true if at least one client of the pool runs VMs with KVM ([AcceleratorMeta]). No job depends on it.
	KVM bool
	// NetworkPolicies is true if pods must run on clients that enforce NetworkPolicies.
	NetworkPolicies bool
	// PoliciesExemptClient is true if nothing stands between a sandbox or VM and its own client.
	PoliciesExemptClient bool
	// SandboxAcceptsVMs is true if a pod that requires a sandbox may be a VM.
	SandboxAcceptsVMs bool
	// SandboxAcceptsVMPods is true if such a pod may run in a runtime with VMPod.
	SandboxAcceptsVMPods bool
	// DefaultMemoryMB is the memory reservation of a container that has neither a memory request nor a limit.
	DefaultMemoryMB int
	ClusterDNS      []string
	ClusterDomain   string
	HostAccess      HostAccess
	// Runtimes maps each RuntimeClass name to its Nomad driver and settings. "" is for pods without a RuntimeClass.
	Runtimes map[string]Runtime
}

// Keys maps the name of a ConfigMap or Secret to its keys. An object that does not exist has no entry.
type Keys map[string][]string

// Inputs is everything that the translation needs, except the pod itself.
type Inputs struct {
	// Cluster is the short, stable ID of the Kubernetes cluster, [a-z0-9]{1,20}.
	Cluster string
	Node    NodeProfile
	// ConfigMaps and Secrets list the data keys of the objects that the pod refers to, including imagePullSecrets.
	ConfigMaps, Secrets Keys
	// BinaryKeys are the keys in binaryData of ConfigMaps. These keys become files in volumes, but not environment
	// variables.
	BinaryKeys Keys
	// Services has the Services of the pod's namespace, plus the Service "kubernetes" of the namespace "default". They
	// are sorted by name. The pod gets environment variables for them.
	Services []corev1.Service
	// Claims are the pod's PersistentVolumeClaims by name. A claim that does not exist has no entry.
	Claims map[string]Claim
	// Offline is true in a dry run, which has no cluster. The translation then assumes that all ConfigMaps and Secrets
	// of the pod exist. Their keys are unknown, so it adds a [Note] wherever the job depends on the keys.
	Offline bool
	// Layout is the layout of the job; see [Layout]. 0 means [LayoutVersion].
	Layout int
	// Allocatable has the resources of the pod's Nomad client. They are the values of resourceFieldRef for a container
	// without limits. If it is nil, the container's reservation is used.
	Allocatable corev1.ResourceList
	// TrustBundles has the cluster's ClusterTrustBundles, if the pod uses any.
	TrustBundles []*certificatesv1.ClusterTrustBundle
	// NewImages makes the inputs of a container follow a change of its image, also after its first start.
	NewImages bool
	// Size replaces the resources in the pod's spec for [Upkeep], unless it is nil.
	Size podsize.Size
	// Resizable adds each container's size to its inputs.
	Resizable bool
	// MachineType is the machine type of qemu that a VM's saved memory needs, if the client's qemu has another default.
	MachineType string
	// EarlierMachine is true if a VM's root disk is from before version 3 of the machine, whatever its volume says.
	EarlierMachine bool
}

// Claim is a PersistentVolumeClaim and its volume.
type Claim struct {
	// Pending is the reason why the claim cannot be used yet. The text is the same as on a kubelet.
	Pending     string
	AccessModes []corev1.PersistentVolumeAccessMode
	// Volume is the spec of the bound volume, or nil if there is none.
	Volume *corev1.PersistentVolumeSpec
	// Paths has one entry for each client that has the Nomad host volume: the directory of the volume on that client.
	Paths []string
	// Driver is the spec of the CSIDriver object of a volume of the cluster, or nil if there is none.
	Driver *storagev1.CSIDriverSpec
}

// Item is a reference to a value that is looked up later, such as an entry of a Secret, or a token. Key is the item's
// unique name. Exactly one of the fields ConfigMap, Secret, Field, Token and Registry is set.
type Item struct {
	Key       string
	ConfigMap *KeyRef
	Secret    *KeyRef
	// Field is the downward API path of a pod field, such as metadata.labels['x'] or status.podIP.
	Field string
	Token *TokenRef
	// Registry refers to a credential for the registry of an image.
	Registry *RegistryRef
	// Optional is true if a missing source gives an empty value instead of an error.
	Optional bool
}

// KeyRef is a key of a ConfigMap or Secret in the pod's namespace.
type KeyRef struct{ Name, Key string }

// TokenRef describes a bound service account token.
type TokenRef struct {
	Audience          string // empty for the API server's audience
	ExpirationSeconds int64
}

// RegistryRef refers to the user name or password for an image's registry. The value comes from the first pull secret
// with a login for that registry. If there is no login, the value is empty.
type RegistryRef struct {
	Secrets []string
	Image   string
	// Part is "username" or "password".
	Part string
}

// Note tells the user that a pod field behaves differently on Nomad than on a regular node.
type Note struct {
	// Field is the path of the field in the pod, such as spec.containers[web].resources.limits.cpu.
	Field   string
	Message string
	// Common is true if the note applies to all pods of the virtual node or of the RuntimeClass. Such notes cause no
	// events. Only the command `nomad-kubelet translate` prints them.
	Common bool
}

// Result is a translated pod.
type Result struct {
	Job *api.Job
	// Items lists the Secret and ConfigMap values that must be stored in the job's Nomad Variable ([VariablePath]). It
	// is empty if the job needs no Variable.
	Items []Item
	// Files describes what the agent writes on the client. It is nil if the pod needs no files.
	Files *Files
	// Mounts are the volumes for which the job waits; see [Mounts].
	Mounts []podmount.Volume
	Notes  []Note
}

// Rejection is a field that the virtual node does not support. Reason contains the fix, if there is one.
type Rejection struct{ Field, Reason string }

// RejectedError is the error for a pod that cannot run on the virtual node.
type RejectedError struct{ Rejections []Rejection }

func (e *RejectedError) Error() string {
	parts := make([]string, len(e.Rejections))
	for i, r := range e.Rejections {
		parts[i] = r.Field + ": " + r.Reason
	}
	return strings.Join(parts, "; ")
}

// MissingError is the error for a pod that waits for a ConfigMap, a Secret, one of their keys, or a bound claim. Its
// text is the kubelet's, such as "configmap \"x\" not found".
type MissingError struct {
	Messages []string
	// Claims explains which PersistentVolumeClaims cannot be mounted yet. These messages become events.
	Claims []string
	// Files is a partial result: the volumes for which nothing is missing. It lets a running pod get updates for these
	// volumes despite the error. Files is nil for a VM.
	Files *Files
}

func (e *MissingError) Error() string { return strings.Join(slices.Concat(e.Messages, e.Claims), "; ") }
