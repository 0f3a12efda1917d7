package nomad

import (
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
)

// A short task leaves the IDs of its plugins behind, and the agent can miss them. A restart of Nomad then kills the
// processes with these IDs (docs/clients.md).
func TestNoTaskFinishes(t *testing.T) {
	jobs := nomadtest.Start(t, "").Client.Jobs()
	for hcl, variables := range map[string]string{Agent: "", Netbridge: "", KubeProxy: `image = "none"`} {
		job, err := jobs.ParseHCLOpts(&api.JobsParseRequest{JobHCL: hcl, Variables: variables})
		if err != nil {
			t.Fatal(err)
		}
		for _, task := range job.TaskGroups[0].Tasks {
			if task.Lifecycle != nil && !task.Lifecycle.Sidecar {
				t.Errorf("task %s of job %s finishes", task.Name, *job.ID)
			}
		}
	}
}
