package agentapi

const (
	// SizedPath is [StoragePath] for a volume with an enforced size: PUT creates, PATCH grows and DELETE deletes it. An
	// older agent answers 404, where it would ignore a parameter. 507 means that the client's disk is too full. For
	// PATCH, 409 means that the space is reserved, and that the volume grows when no pod uses it.
	SizedPath = "/storage/sized"
	// SizeParam is the size in bytes.
	SizeParam = "size"
)
