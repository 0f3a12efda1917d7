package agentapi

// Disks is the response of [DisksPath].
type Disks struct {
	// FileSystems has the file system of Nomad's allocations, and that of Docker if it is another one.
	FileSystems []FileSystem `json:"fileSystems"`
	// Containers has the usage of all containers, by [ContainerName], if the request has [ContainersParam].
	Containers map[string]DiskUsage `json:"containers,omitempty"`
}

// FileSystem is a file system that pods can fill.
type FileSystem struct {
	Path string `json:"path"`
	// EmptyDirs is true if it holds emptyDir volumes.
	EmptyDirs bool `json:"emptyDirs,omitempty"`
	// Layers is true if it holds the writable layers and logs of containers.
	Layers bool  `json:"layers,omitempty"`
	Bytes  Space `json:"bytes"`
	Inodes Space `json:"inodes"`
}

// Space is the size of a file system, in bytes or inodes.
type Space struct {
	Total     int64 `json:"total"`
	Available int64 `json:"available"`
}
