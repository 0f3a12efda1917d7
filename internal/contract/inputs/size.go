package inputs

import "github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"

// Amounts is what a pod's spec says about a container, in millicores and bytes. 0 means that it says nothing.
type Amounts struct {
	CPURequest    int64 `json:"cpu,omitempty"`
	CPULimit      int64 `json:"cpuLimit,omitempty"`
	MemoryRequest int64 `json:"memory,omitempty"`
	MemoryLimit   int64 `json:"memoryLimit,omitempty"`
}

// Size replaces the resources in a container's job. It is zero if the pod cannot be resized.
type Size struct {
	Amounts Amounts `json:"amounts,omitzero"`
	// Resources follows from the amounts. It always has shares and a memory limit.
	Resources runtimespec.Resources `json:"resources,omitzero"`
	// RestartForCPU and RestartForMemory are the container's resizePolicy.
	RestartForCPU    bool `json:"restartForCPU,omitempty"`
	RestartForMemory bool `json:"restartForMemory,omitempty"`
}

// IsZero reports whether there is no size.
func (s Size) IsZero() bool { return s == Size{} }

// Replaces reports whether a container with the old size must be resized.
func (s Size) Replaces(old Size) bool {
	return !s.IsZero() && !old.IsZero() && s.Amounts != old.Amounts
}

// Restarts reports whether that needs a restart.
func (s Size) Restarts(old Size) bool {
	a, b := s.Amounts, old.Amounts
	return s.Replaces(old) && (s.RestartForCPU && (a.CPURequest != b.CPURequest || a.CPULimit != b.CPULimit) ||
		s.RestartForMemory && (a.MemoryRequest != b.MemoryRequest || a.MemoryLimit != b.MemoryLimit))
}
