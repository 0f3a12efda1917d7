package podruns

// Kernel returns the ID of the kernel that the pod of an allocation has for itself, or "".
func (d Dir) Kernel(allocation string) (id string) {
	_ = read(d.path(allocation)+kernelExt, &id) // the file is in memory, and is replaced atomically
	return id
}

// WriteKernel replaces that ID. The containers that have run in another kernel then count as [Run.Rebooted].
func (d Dir) WriteKernel(allocation, id string) error { return write(d.path(allocation)+kernelExt, id) }
