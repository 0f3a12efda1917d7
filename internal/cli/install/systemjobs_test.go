package install

import (
	"fmt"
	"io"
	"testing"

	"github.com/hashicorp/nomad/api"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
)

func mockTask(name string, mb, mhz int, lifecycle *api.TaskLifecycle) *api.Task {
	return api.NewTask(name, "mock_driver").SetLifecycle(lifecycle).Require(&api.Resources{MemoryMB: &mb, CPU: &mhz})
}

// A client lacks room exactly if Nomad's own plan preempts.
func TestShortagesAgreeWithNomad(t *testing.T) {
	nomad := nomadtest.Start(t, "client {\n memory_total_mb = 1100\n cpu_total_compute = 1000\n reserved { memory = 100 }\n}")
	nomad.Run(t, api.NewServiceJob("user", "user", "global", 50).AddTaskGroup(api.NewTaskGroup("g", 1).
		AddTask(mockTask("init", 600, 100, &api.TaskLifecycle{Hook: "prestart"}).SetConfig("run_for", "1ms")).
		AddTask(mockTask("proxy", 100, 100, &api.TaskLifecycle{Hook: "prestart", Sidecar: true}).SetConfig("run_for", "1h")).
		AddTask(mockTask("main", 500, 700, nil).SetConfig("run_for", "1h"))))
	ours := func(mb, mhz int) *api.Job {
		job := api.NewSystemJob("ours", "ours", "global", 95).
			AddTaskGroup(api.NewTaskGroup("g", 1).AddTask(mockTask("t", mb, mhz, nil).SetConfig("run_for", "1h")))
		job.Namespace = new(api.DefaultNamespace)
		return job
	}
	for _, step := range []string{"installation", "upgrade"} {
		if step == "upgrade" {
			nomad.Run(t, ours(200, 100))
		}
		clients, err := readRooms(t.Context(), nomad.Client)
		if err != nil {
			t.Fatal(err)
		}
		for job, want := range map[*api.Job]int{ours(300, 200): 0, ours(301, 200): 1, ours(300, 201): 1} {
			j := systemJob{Job: job, pools: []string{api.NodePoolAll}}
			got := shortages(clients, []systemJob{j}, func(clientRoom) bool { return true })
			plan, _, err := nomad.Client.Jobs().Plan(job, false, nil)
			if err != nil {
				t.Fatal(err)
			}
			if victims := len(plan.Annotations.PreemptedAllocs); len(got) != want || victims != want {
				t.Errorf("%s with %s: got %q and %d victims, want %d of each", step, j.size(), got, victims, want)
			}
		}
	}
}

// Each run has a Nomad that has lost its state.
func TestChoicesSurviveNomad(t *testing.T) {
	kube := fake.NewClientset()
	for _, run := range []struct {
		values  string
		options SetupOptions
		want    string
	}{
		{"oversubscription: true", SetupOptions{}, "true 192 /usr/local/bin"},
		{"", SetupOptions{AgentMemoryMB: 300, ProgramDir: "/opt/bin"}, "true 300 /opt/bin"},
		{"oversubscription: false", SetupOptions{}, "false 300 /opt/bin"},
	} {
		nomad := nomadtest.Start(t, "acl { enabled = true }").Client
		c := &Clusters{Nomad: nomad, kube: kube, id: "a", kubectl: Kubectl{Namespace: Name}}
		v, err := parseValues("values.yaml", []byte(run.values+"\nconfig: {nomad: {address: x}}"))
		var p Plan
		if run.options.Rotate = true; err == nil {
			err = c.planNomad(t.Context(), &p, v, run.options)
		}
		if err == nil {
			err = p.Run(io.Discard, true)
		}
		if err != nil {
			t.Fatal(err)
		}
		job, _, jobErr := nomad.Jobs().Info(agentapi.Job, query(t.Context(), agentapi.Namespace))
		scheduler, _, err := nomad.Operator().SchedulerGetConfiguration(nil)
		if err != nil || jobErr != nil {
			t.Fatal(err, jobErr)
		}
		got := fmt.Sprint(scheduler.SchedulerConfig.MemoryOversubscriptionEnabled, agentMemory(job), " ", job.Meta["program_dir"])
		if got != run.want {
			t.Errorf("%q: got %s, want %s", run.values, got, run.want)
		}
	}
}
