package agentapi

import "github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"

// MountsProtocol is the version of this API that adds the following paths to [InputsProtocol].
const MountsProtocol = agentversion.Mounts

const (
	// MountsPath takes a PUT of the podmount.Request of an allocation, and answers before the volumes are ready. A DELETE
	// with [UIDParam] unmounts all volumes of a pod, and answers afterwards.
	MountsPath = "/mounts"
	// A GET request to DriversPath returns a stream with one line for each new value of the metadata podmount.Meta.
	DriversPath = "/mounts/drivers"
)
