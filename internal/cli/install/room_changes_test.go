package install

import (
	"io"
	"testing"

	"github.com/hashicorp/nomad/api"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
)

// The room must be checked and reserved while Nomad still honours the limits of our jobs.
func TestJobsGrowBeforeOversubscriptionEnds(t *testing.T) {
	nomad, kube := nomadtest.Start(t, "acl { enabled = true }").Client, fake.NewClientset()
	for _, value := range []string{"true", "false"} {
		c := &Clusters{Nomad: nomad, kube: kube, id: "a", kubectl: Kubectl{Namespace: Name}}
		v, err := parseValues("values.yaml", []byte("oversubscription: "+value+"\nconfig: {nomad: {address: x}}"))
		var p Plan
		if err == nil {
			err = c.planNomad(t.Context(), &p, v, SetupOptions{Rotate: true})
		}
		if err == nil {
			err = p.Run(io.Discard, true)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if job, _, err := nomad.Jobs().Info(agentapi.Job, query(t.Context(), agentapi.Namespace)); agentMemory(job) != MinAgentMemoryMB {
		t.Errorf("the agent reserves %d MB (%v), want %d", agentMemory(job), err, MinAgentMemoryMB)
	}
}

func TestShortagesWithPoststartTask(t *testing.T) {
	nomad := nomadtest.Start(t, "client {\n memory_total_mb = 1000\n cpu_total_compute = 1000\n}")
	nomad.Run(t, api.NewServiceJob("user", "user", "global", 50).AddTaskGroup(api.NewTaskGroup("g", 1).
		AddTask(mockTask("logs", 300, 100, &api.TaskLifecycle{Hook: "poststart", Sidecar: true}).SetConfig("run_for", "1h")).
		AddTask(mockTask("main", 600, 100, nil).SetConfig("run_for", "1h"))))
	job := api.NewSystemJob("ours", "ours", "global", 95).
		AddTaskGroup(api.NewTaskGroup("g", 1).AddTask(mockTask("t", 200, 100, nil).SetConfig("run_for", "1h")))
	job.Namespace = new(api.DefaultNamespace)
	nomad.Run(t, job)
	clients, err := readRooms(t.Context(), nomad.Client)
	if err != nil {
		t.Fatal(err)
	}
	same := []systemJob{{Job: job, pools: []string{api.NodePoolAll}}}
	if got := shortages(clients, same, func(clientRoom) bool { return true }); len(got) > 0 {
		t.Errorf("an upgrade of a job that does not grow is refused: %q", got)
	}
}
