package pass

// Reasons of events, of waiting containers and of rejected pods.
const (
	ReasonUnsupported = "UnsupportedByNomad"
	ReasonTooLarge    = "ProjectionTooLarge"
	ReasonJobRejected = "NomadRejectedJob"
	ReasonUnplaced    = "FailedPlacement"
	// These are the kubelet's.
	ReasonCreating    = "ContainerCreating"
	ReasonConfigError = "CreateContainerConfigError"
	ReasonNodePorts   = "NodePorts" // a host port is in use
	ReasonFailedSync  = "FailedSync"
)
