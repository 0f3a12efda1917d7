package config

import (
	"cmp"
	"maps"
	"regexp"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Config is the configuration file of `nomad-kubelet run`.
type Config struct {
	// Cluster is a short ID of the Kubernetes cluster: 1 to 20 characters of a-z and 0-9. It is part of the IDs of
	// Nomad jobs, so do not change it later. Default: the first 8 characters of the UID of the namespace kube-system.
	Cluster string `json:"cluster,omitempty"`
	// Site is the name of this installation, if the cluster has one for each of several Nomads
	// (docs/scale/several-nomads.md). It is appended to the default of cluster. Do not change it later. Default: none.
	Site site.Name `json:"site,omitempty"`
	// Kubeconfig is the path of a kubeconfig file. Default: $KUBECONFIG, then the in-cluster service account.
	Kubeconfig string `json:"kubeconfig,omitempty"`
	// Nomad configures the connection to Nomad. nomad-kubelet reloads changed token and certificate files.
	Nomad Nomad `json:"nomad,omitempty"`
	// LeaderElection lets you run several replicas with the same configuration. Only the leader is active.
	LeaderElection LeaderElection `json:"leaderElection,omitempty"`
	// Kubelet configures the kubelet API, which serves logs, exec and metrics.
	Kubelet Kubelet `json:"kubelet,omitempty"`
	// VirtualNodes are the Nodes that nomad-kubelet registers. Default: one Node with the name nomad.
	VirtualNodes []VirtualNode `json:"virtualNodes"`
	// NodeLabels is a map of additional labels for all virtual nodes. The labels of a virtual node take precedence.
	NodeLabels map[string]string `json:"nodeLabels,omitempty"`
	// NomadPriority is the priority of all pods' jobs in Nomad (docs/scale/priority.md): a number from 1 to 99, or safe,
	// with which no pod evicts a Nomad job. A new installation gets safe. Default: it follows each pod's PriorityClass.
	NomadPriority *intstr.IntOrString `json:"nomadPriority,omitempty"`
	// DefaultVMNetwork is the network of VMs whose runtime has no config.network: tap or user (docs/vms/network.md). A new
	// installation gets tap. Default: user.
	DefaultVMNetwork string `json:"defaultVMNetwork,omitempty"`
	// DefaultKernelRights is kernelRights for each runtime with sandbox or vmPod that does not set it
	// (docs/pods/kernels.md#rights). A new installation gets true.
	DefaultKernelRights bool `json:"defaultKernelRights,omitempty"`
	// HealthAddress is the HOST:PORT that serves /readyz and /metrics. The Helm chart sets it. Default: none.
	HealthAddress string `json:"healthAddress,omitempty"`
	// WebhookAddress is the HOST:PORT of the admission webhook for labelled namespaces (docs/pods/namespaces.md). The Helm
	// chart sets it to :9443, or to :10349 with hostNetwork. Default: none.
	WebhookAddress string `json:"webhookAddress,omitempty"`
	// LogLevel is one of trace, debug, info, warn, error.
	LogLevel string `json:"logLevel,omitempty"`
	// LogFormat is text or json.
	LogFormat string `json:"logFormat,omitempty"`
	// Volumes configures PersistentVolumes.
	Volumes Volumes `json:"volumes,omitempty"`
	// DiskPressure specifies when the disk of a Nomad client is so full that pods are evicted (docs/pods/resources.md).
	DiskPressure DiskPressure `json:"diskPressure,omitzero"`
	// OrphanGuard is a safety delay. If many pods vanish at once, the API server may have lost data. nomad-kubelet then
	// waits this long before it deletes their Nomad jobs, so that you can restore the data.
	OrphanGuard metav1.Duration `json:"orphanGuard,omitempty"`
}

// Volumes has the settings of PersistentVolumes.
type Volumes struct {
	// NoProvisioning disables the provisioner host-volume.nomad-kubelet.io. Pods can
	// still use existing volumes.
	NoProvisioning bool `json:"noProvisioning,omitempty"`
}

// Kubelet has the settings of the kubelet API, which the API server calls for logs
// and exec.
type Kubelet struct {
	// Address is the address to listen on. Default: all.
	Address string `json:"address,omitempty"`
	// NodeIP is the address at which the API server reaches the kubelet API. It appears in the status of the Nodes.
	// Default: the address of the pod, or without the Helm chart the first global unicast IPv4 address of this machine.
	NodeIP string `json:"nodeIP,omitempty"`
	// AddressType is the type with which the Nodes publish nodeIP: InternalIP or Hostname. With Hostname, they have no
	// other address. k3s and RKE2 need it.
	AddressType corev1.NodeAddressType `json:"addressType,omitempty"`
	// Port is the port of the first virtual node. The second virtual node uses this port plus 1, and so on.
	Port int `json:"port,omitempty"`
	// TLSCertFile is the serving certificate. Default: a self-signed certificate.
	TLSCertFile string `json:"tlsCertFile,omitempty"`
	// TLSKeyFile is the key of the serving certificate.
	TLSKeyFile string `json:"tlsKeyFile,omitempty"`
	// ServerTLSBootstrap requests the serving certificates from the API server with
	// CertificateSigningRequests, like the kubelet's setting with this name. Until the
	// requests are approved, nomad-kubelet uses self-signed certificates.
	ServerTLSBootstrap bool `json:"serverTLSBootstrap,omitempty"`
	// SignerName is the signer that serverTLSBootstrap asks for.
	SignerName string `json:"signerName,omitempty"`
	// CertDir is the directory that stores the certificates of serverTLSBootstrap. Default: none, so nomad-kubelet
	// requests new certificates at each start.
	CertDir string `json:"certDir,omitempty"`
	// ClientCAFile is the CA that verifies callers of the kubelet API, such as the API server. Default: the CA in the
	// ConfigMap kube-system/extension-apiserver-authentication.
	ClientCAFile string `json:"clientCAFile,omitempty"`
	// NoDirectStreams sends logs, exec and port-forward through Nomad. By default, each agent tries to connect to nodeIP
	// and port for them, which is faster.
	NoDirectStreams bool `json:"noDirectStreams,omitempty"`
}

// VirtualNode is a Node whose pods run in one Nomad node pool, region and namespace.
type VirtualNode struct {
	// Name is the name of the Node in Kubernetes.
	Name string `json:"name"`
	// NodePool is the Nomad node pool whose clients run the pods.
	NodePool string `json:"nodePool,omitempty"`
	// Datacenters limits the node to these datacenters of the pool. Default: all.
	Datacenters []string `json:"datacenters,omitempty"`
	// NodePerClient gives each Nomad client of the pool its own Node (docs/scale/nodes.md). The other settings then apply
	// to each of these Nodes, except for limits, which applies to their sum.
	NodePerClient bool `json:"nodePerClient,omitempty"`
	// MaxClients is the highest number of clients that get a Node with nodePerClient. The Nodes have the names
	// NAME-vnode-1 and so on, and the Helm chart lets nomad-kubelet use only these names.
	MaxClients int `json:"maxClients,omitempty"`
	// ClientMeta lists keys of the clients' metadata. With nodePerClient, each becomes the label
	// meta.nomad-kubelet.io/KEY of the client's Node.
	ClientMeta []string `json:"clientMeta,omitempty"`
	// Namespace is the Nomad namespace of the pods' jobs.
	Namespace string `json:"namespace,omitempty"`
	// Network is the Nomad network mode: bridge, host, or cni/NAME. To use the pod network (docs/network/setup.md), choose
	// cni/netbridge.
	Network translate.NetworkMode `json:"network,omitempty"`
	// NetworkPolicies makes Nomad place pods only on clients that enforce Kubernetes NetworkPolicies. It requires the
	// network cni/netbridge. The Helm chart sets it.
	NetworkPolicies bool `json:"networkPolicies,omitempty"`
	// BurstCIDR is the range from which the node's pods call. With Cilium, a policy of a regular pod must admit it
	// (docs/network/policies.md). The Helm chart sets it to podNetwork.fabric.burstCIDR. Default: 10.77.0.0/16 with the
	// network cni/netbridge.
	BurstCIDR string `json:"burstCIDR,omitempty"`
	// PoliciesExemptClient lets new sandboxes and VMs reach their own Nomad client and its name server, whatever their
	// NetworkPolicies say. Untrusted code then reaches its client and link-local addresses, too. Other pods always can.
	PoliciesExemptClient bool `json:"policiesExemptClient,omitempty"`
	// SandboxAcceptsVMs lets the pods of a namespace with the label nomad-kubelet.io/run=sandbox be VMs. Otherwise, they
	// must run in gVisor.
	SandboxAcceptsVMs bool `json:"sandboxAcceptsVMs,omitempty"`
	// SandboxClass is the RuntimeClass that the pods of such a namespace get, such as nomad-vm-pod. Its runtime needs
	// sandbox or vmPod. Default: nomad-sandbox.
	SandboxClass string `json:"sandboxClass,omitempty"`
	// ProviderID is spec.providerID of the Node. It keeps cloud controllers from deleting the Node. Kubernetes does not
	// let it change later. Default: nomad:CLUSTER/nodes/NAME.
	ProviderID string `json:"providerID,omitempty"`
	// Labels is a map of additional labels for the Node.
	Labels map[string]string `json:"labels,omitempty"`
	// Taints lists the Node's taints. For no taints, write []. Default: nomad-kubelet.io/provider=nomad:NoSchedule and
	// nomad-kubelet.io/provider=nomad:PreferNoSchedule.
	Taints *[]corev1.Taint `json:"taints,omitempty"`
	// Limits caps the capacity of the Node, for example {cpu: 64, memory: 256Gi, pods: 200, nvidia.com/gpu: 4}.
	// kube-scheduler compares this capacity with the requests of pods. Default: the capacity of the node pool.
	Limits Limits `json:"limits,omitempty"`
	// Burst lets pods run on this node when the regular nodes are full. You must also set this node's limits.cpu,
	// limits.memory and limits.pods.
	Burst *Burst `json:"burst,omitempty"`
	// PrePull lets the Nomad clients pull the images of a pod while it waits for burst.after. It has no effect without
	// burst. install turns it on for a new installation.
	PrePull bool `json:"prePull,omitempty"`
	// Autoscale makes nomad-kubelet report how many clients the pool needs, and protect those that have data
	// (docs/scale/autoscaling.md).
	Autoscale *Autoscale `json:"autoscale,omitempty"`
	// PodsPerClient is the maximum number of this Node's pods on one Nomad client. Each client adds it to the Node's
	// capacity.
	PodsPerClient int `json:"podsPerClient,omitempty"`
	// NomadPriority replaces the top-level key of this name for the node's pods.
	NomadPriority *intstr.IntOrString `json:"nomadPriority,omitempty"`
	// ProcessLimit is the maximum number of processes and threads in each container or VM of a new pod. -1 means no limit.
	ProcessLimit int64 `json:"processLimit,omitempty"`
	// UnreachableAfter is how long Nomad can be unreachable before the Node becomes
	// NotReady.
	UnreachableAfter metav1.Duration `json:"unreachableAfter,omitempty"`
	// MemoryOversubscription selects how much memory Nomad reserves for a container: its request if true, its limit if
	// false. Default: the same as in Nomad's scheduler configuration, or false if the Nomad token cannot read that.
	MemoryOversubscription *bool `json:"memoryOversubscription,omitempty"`
	// DefaultMemoryMB is the memory in MiB that Nomad reserves for a container that has neither a memory request nor a
	// memory limit.
	DefaultMemoryMB int `json:"defaultMemoryMB,omitempty"`
	// ClusterDNS lists the name servers of pods. Default: those of the Nomad client.
	ClusterDNS []string `json:"clusterDNS,omitempty"`
	// ClusterDomain is the DNS domain of the cluster.
	ClusterDomain string `json:"clusterDomain,omitempty"`
	// HostAccess lists what pods may use on their Nomad client. By default, it allows nothing. If nomad-kubelet
	// rejects a pod, the error names the key that you must set to allow the pod.
	HostAccess translate.HostAccess `json:"hostAccess,omitempty"`
	// Runtimes maps names of RuntimeClasses to Nomad drivers. Four entries are built in, and you can override them:
	// pods without a RuntimeClass use docker, nomad-sandbox uses docker with gVisor, nomad-vm-pod uses docker with a VM,
	// and nomad-vm uses qemu. Without an entry, gvisor and runsc mean nomad-sandbox, and runc, crun and nvidia
	// mean no RuntimeClass.
	Runtimes map[string]translate.Runtime `json:"runtimes,omitempty"`
	// CompanionImage has no effect. VMs need no such image.
	CompanionImage string `json:"companionImage,omitempty"`
}

// The default values of the settings.
const (
	DefaultVirtualNode      = "nomad"
	DefaultNodePool         = "default"
	DefaultNamespace        = "default"
	DefaultKubeletPort      = 10250
	DefaultPodsPerClient    = 250
	DefaultProcessLimit     = 16384
	DefaultUnreachableAfter = 40 * time.Second
	DefaultOrphanGuard      = 10 * time.Minute
	DefaultLeaseDuration    = 15 * time.Second
	DefaultMemoryMB         = 128
)

// minLeaseDuration is the shortest allowed lease duration. Shorter leases make the replicas poll the API server too
// often.
const minLeaseDuration = time.Second

// machineType matches the qemu machine types that work with the arguments that we pass to qemu. These are PCs with
// PCI, with or without a version (hw/i386/pc_piix.c and pc_q35.c in qemu).
var machineType = regexp.MustCompile(`^(pc|q35|pc-(i440fx|q35)-[0-9]+\.[0-9]+)$`)

var clusterID = regexp.MustCompile(`^[a-z0-9]{1,20}$`)

// Complete sets the defaults.
func (c *Config) Complete() {
	SetDefault(&c.LogLevel, "info")
	SetDefault(&c.LogFormat, "text")
	SetDefault(&c.OrphanGuard.Duration, DefaultOrphanGuard)
	SetDefault(&c.DiskPressure.TransitionPeriod.Duration, defaultTransitionPeriod)
	SetDefault(&c.LeaderElection.Namespace, "kube-system")
	SetDefault(&c.LeaderElection.Name, "nomad-kubelet")
	SetDefault(&c.LeaderElection.LeaseDuration.Duration, DefaultLeaseDuration)
	c.Kubelet.complete()
	if len(c.VirtualNodes) == 0 {
		c.VirtualNodes = []VirtualNode{{Name: c.Site.Object(DefaultVirtualNode)}}
	}
	for i := range c.VirtualNodes {
		if c.Site != "" {
			c.VirtualNodes[i].Labels = labels.Merge(c.Site.Labels(), c.VirtualNodes[i].Labels)
		}
		c.VirtualNodes[i].complete()
		c.VirtualNodes[i].defaultVMNetwork(c.DefaultVMNetwork)
		c.VirtualNodes[i].defaultKernelRights(c.DefaultKernelRights)
		SetDefault(&c.VirtualNodes[i].NomadPriority, c.NomadPriority)
		if len(c.NodeLabels) > 0 {
			c.VirtualNodes[i].Labels = labels.Merge(c.NodeLabels, c.VirtualNodes[i].Labels)
		}
	}
}

func (n *VirtualNode) complete() {
	SetDefault(&n.NodePool, DefaultNodePool)
	SetDefault(&n.Namespace, DefaultNamespace)
	SetDefault(&n.Network, translate.NetworkBridge)
	SetDefault(&n.MaxClients, defaultMaxClients)
	SetDefault(&n.PodsPerClient, DefaultPodsPerClient)
	SetDefault(&n.ProcessLimit, DefaultProcessLimit)
	SetDefault(&n.UnreachableAfter.Duration, DefaultUnreachableAfter)
	SetDefault(&n.DefaultMemoryMB, DefaultMemoryMB)
	SetDefault(&n.ClusterDomain, "cluster.local")
	if n.Taints == nil {
		// The first taint keeps ordinary pods off the virtual node. The second makes the scheduler prefer regular
		// nodes, even for pods that tolerate the first.
		value := cmp.Or(string(n.Site()), "nomad")
		n.Taints = &[]corev1.Taint{
			{Key: TaintKey, Value: value, Effect: corev1.TaintEffectNoSchedule},
			{Key: TaintKey, Value: value, Effect: corev1.TaintEffectPreferNoSchedule},
		}
	}
	if n.Burst != nil {
		n.Burst.complete()
	}
	if n.Autoscale != nil {
		n.Autoscale.complete()
	}
	runtimes := map[string]translate.Runtime{
		"":         {Driver: translate.DriverDocker},
		"nomad-vm": {Driver: translate.DriverQemu},

		translate.SandboxClass: {Driver: translate.DriverDocker, Sandbox: true},
		vmpod.Class:            {Driver: translate.DriverDocker, VMPod: true},
	}
	maps.Copy(runtimes, n.Runtimes)
	n.Runtimes = maps.Clone(runtimes)
	for _, class := range ChartClasses {
		n.Runtimes[n.Site().Object(class)] = runtimes[class]
	}
}
