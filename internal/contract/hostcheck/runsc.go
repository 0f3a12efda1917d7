package hostcheck

import (
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/gvisor"
)

// Runsc returns a warning for an error of [gvisor.Check], and nothing for nil.
func Runsc(problem error) []report.Check {
	if problem == nil {
		return nil
	}
	return []report.Check{{Where: "this machine", What: "gVisor's runsc", Result: report.Warn, Found: problem.Error(),
		Breaks: "pods with the RuntimeClass nomad-sandbox cannot run on this client", Remedy: gvisor.Install}}
}
