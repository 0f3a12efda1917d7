package e2e

import (
	"testing"

	"github.com/hashicorp/nomad/api"
	"k8s.io/utils/ptr"

	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
)

// These settings matter only on a newer Nomad than that of the tests. So the test reads them from the parsed job,
// before Nomad adds its defaults.
func TestAgentJob(t *testing.T) {
	t.Parallel()
	job, err := nomad.Jobs().ParseHCLOpts(&api.JobsParseRequest{JobHCL: deploynomad.Agent})
	must(t, err)
	group := job.TaskGroups[0]
	if job.Update == nil || ptr.Deref(job.Update.MaxParallel, 1) != 0 || group.Update != nil {
		t.Errorf("Nomad 1.11 would update one agent at a time: job %s, group %s",
			toJSON(t, job.Update), toJSON(t, group.Update))
	}
	// From Nomad 1.7 on, the agent is killed at this limit, which includes the files of the pods' volumes.
	r := group.Tasks[0].Resources
	if ptr.Deref(r.MemoryMB, 0) < 256 || ptr.Deref(r.MemoryMaxMB, 0) < 2048 {
		t.Errorf("got the resources %s, want at least 256 MB, and 2048 MB with oversubscription", toJSON(t, r))
	}
}
