package agentapi

// ReservePath takes a PUT of the [Amount] for [Disks.Reserve].
const ReservePath = "/disks/reserve"

// Disks is the response of [DisksPath].
type Disks struct {
	// FileSystems has the file system of Nomad's allocations, and those of Docker and containerd if they differ.
	FileSystems []FileSystem `json:"fileSystems"`
	// Containers has the usage of all containers, by [ContainerName], if the request has [ContainersParam].
	Containers map[string]DiskUsage `json:"containers,omitempty"`
	// Reserve is what image volumes and the images of VMs leave free on the file system of the allocations. The agent
	// forgets it when it restarts. Older agents omit it.
	Reserve *Amount `json:"reserve,omitempty"`
}

// FileSystem is a file system that pods can fill.
type FileSystem struct {
	Path string `json:"path"`
	// Device is its device number. Older agents omit it.
	Device uint64 `json:"device,omitempty"`
	// EmptyDirs is true if it holds emptyDir volumes.
	EmptyDirs bool `json:"emptyDirs,omitempty"`
	// Layers is true if it holds images, or the writable layers or logs of containers.
	Layers bool  `json:"layers,omitempty"`
	Bytes  Space `json:"bytes"`
	Inodes Space `json:"inodes"`
}

// Space is the size of a file system, in bytes or inodes.
type Space struct {
	Total     int64 `json:"total"`
	Available int64 `json:"available"`
}

// Amount is what files occupy on a file system.
type Amount struct {
	Bytes  int64 `json:"bytes"`
	Inodes int64 `json:"inodes"`
}

// ClaimsRequest asks for the usage of claims on one file system.
type ClaimsRequest struct {
	Device uint64 `json:"device"`
	// Dirs has absolute paths, names of the PersistentVolumes that the agent has created, and IDs of shared volumes.
	Dirs []string `json:"dirs"`
	// Namespaces has the namespace of the claim for each of them.
	Namespaces map[string]string `json:"namespaces,omitempty"`
}

// ClaimUsage is the usage of a claim.
type ClaimUsage struct {
	Amount
	// Unmeasured names the limit of the measurement that the claim exceeds. The amount is then too low.
	Unmeasured string `json:"unmeasured,omitempty"`
}
