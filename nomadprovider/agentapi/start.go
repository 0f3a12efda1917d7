package agentapi

import (
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
)

// InputsProtocol is the version of this API that adds [Entry.Container] to [Protocol].
const InputsProtocol = agentversion.Inputs

// Start is how far the agent has prepared the next start of a container whose job has translate.LayoutInputs. It
// changes only when the container's turn has come.
type Start struct {
	// Ready is true if the container has its image and its environment.
	Ready   bool    `json:"ready,omitempty"`
	Problem Problem `json:"problem,omitempty"`
	Message string  `json:"message,omitempty"`
	// Failures counts the pulls of Image that have failed in a row.
	Image    string `json:"image,omitempty"`
	Failures int    `json:"failures,omitempty"`
	// PullTime is the duration of the pull, if it has succeeded.
	PullTime time.Duration `json:"pullTime,omitempty"`
}

// Problem is the kubelet's reason why a container does not start. It is empty if there is none.
type Problem string

// The values of [Problem].
const (
	ProblemPull      Problem = "ErrImagePull"
	ProblemNeverPull Problem = "ErrImageNeverPull"
	ProblemImageName Problem = "InvalidImageName"
	ProblemConfig    Problem = "CreateContainerConfigError"
)
