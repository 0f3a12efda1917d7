package podruns

// Sandbox describes a pause container that Docker has started again, and that the agent connects, or the namespaces
// that the agent has made for a pod without one. It is zero for the one that Nomad has connected.
type Sandbox struct {
	// ID differs for each start of the pause container.
	ID string `json:"id"`
	// Address is the one that the CNI plugins have assigned. A pod with NET_ADMIN can put others into its namespace.
	Address string `json:"address,omitempty"`
	// Connecting is true until the agent has succeeded or given up.
	Connecting bool `json:"connecting,omitempty"`
}

// Sandbox returns the latest sandbox of an allocation.
func (d Dir) Sandbox(allocation string) (s Sandbox) {
	_ = read(d.path(allocation)+sandboxExt, &s) // the file is in memory, and is replaced atomically
	return s
}

// WriteSandbox replaces the sandbox of an allocation. With a new ID, all its containers count as [Run.Rebooted].
func (d Dir) WriteSandbox(allocation string, s Sandbox) error {
	return write(d.path(allocation)+sandboxExt, s)
}
