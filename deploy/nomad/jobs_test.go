package nomad

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A short task leaves the IDs of its plugins behind, and the agent can miss them. A restart of Nomad then kills the
// processes with these IDs (docs/design/client.md).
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

// The agent refuses a configuration with two stores. It needs its kubeconfig for the records, also without policies.
func TestNetbridgeHasOneStore(t *testing.T) {
	jobs := nomadtest.Start(t, "").Client.Jobs()
	for _, namespace := range []string{"", "records"} {
		job, err := jobs.ParseHCLOpts(&api.JobsParseRequest{JobHCL: Netbridge, Variables: `records_namespace = "` + namespace + `"`})
		if err != nil {
			t.Fatal(err)
		}
		templates := job.TaskGroups[0].Tasks[0].Templates
		text := regexp.MustCompile(`\{\{.*?\}\}`).ReplaceAllString(*templates[0].EmbeddedTmpl, "")
		var c struct{ Consul, Nomad, Kubernetes map[string]string }
		if err := yaml.Unmarshal([]byte(text), &c); err != nil || c.Nomad["address"] == "" ||
			(c.Consul == nil) != (namespace != "") || c.Kubernetes["recordsNamespace"] != namespace {
			t.Errorf("records_namespace %q: %v\n%s", namespace, err, text)
		}
		if kubeconfig := *templates[1].EmbeddedTmpl; strings.HasPrefix(kubeconfig, "{{ if true }}") != (namespace != "") {
			t.Errorf("records_namespace %q:\n%s", namespace, kubeconfig)
		}
	}
}

// systemJobs returns all system jobs of the repository, as Nomad 1.6 takes them.
func systemJobs(t *testing.T, nomad *nomadtest.Agent) map[string]*api.Job {
	all := map[string]*api.Job{}
	for file, variables := range map[string]string{
		"agent.nomad.hcl": "", "netbridge.nomad.hcl": "", "kube-proxy.nomad.hcl": `image = "none"`,
		"../logs/collector.nomad.hcl":                "endpoint = \"none\"\napi_server = \"none\"",
		"../../examples/csi-plugin/plugin.nomad.hcl": "driver = \"none\"\ncommand = []",
		"../../examples/csi-plugin/image.nomad.hcl":  "driver = \"none\"\nimage = \"none\"\ndata_dir = \"/none\"",
	} {
		hcl, err := os.ReadFile(file)
		if sed := regexp.MustCompile(`(?m)^#   sed -i\.bak '(.*)' `).FindSubmatch(hcl); sed != nil {
			hcl, err = exec.Command("sed", string(sed[1]), file).Output()
		}
		if err == nil {
			all[file], err = nomad.Client.Jobs().ParseHCLOpts(&api.JobsParseRequest{JobHCL: string(hcl), Variables: variables})
		}
		if err != nil {
			t.Fatalf("%s: %v", file, err)
		}
	}
	return all
}

func TestSystemJobs(t *testing.T) {
	nomad := nomadtest.Start(t, "")
	jobs := systemJobs(t, nomad)

	// From Nomad 1.11 on, a system job has deployments, unless max_parallel is 0. As an emulation, Nomad's API module
	// merges the update blocks of the job and of its group.
	t.Run("no deployments", func(t *testing.T) {
		for file, job := range systemJobs(t, nomad) {
			job.Canonicalize()
			if u := job.TaskGroups[0].Update; u == nil || *u.MaxParallel != 0 {
				t.Errorf("%s: one unhealthy client would stop an update", file)
			}
		}
	})

	// Nomad 1.10 ignores max_client_disconnect, and 1.6 rejects the block. The files say how to change them for it.
	t.Run("plugins outlast a disconnection", func(t *testing.T) {
		for file, job := range jobs {
			if hcl, _ := os.ReadFile(file); strings.Contains(file, "csi-plugin") {
				//lint:ignore SA1019 older Nomad versions have no disconnect block
				old := job.TaskGroups[0].MaxClientDisconnect
				if !strings.Contains(string(hcl), "\n    disconnect { lost_after = ") || old == nil || *old < 24*time.Hour {
					t.Errorf("%s: got max_client_disconnect %v, or the block is missing", file, old)
				}
			}
		}
	})

	// Two groups on one client stand in for two clients.
	t.Run("netbridge takes turns before 1.11", func(t *testing.T) {
		if v, err := connect.NomadVersion(t.Context(), nomad.Client); err != nil || !translate.OlderNomad(v, "1.11.0") {
			t.Skipf("this is Nomad %s (%v)", v, err)
		}
		job := jobs["netbridge.nomad.hcl"]
		task := api.NewTask("idle", "raw_exec").SetConfig("command", "/bin/sleep")
		job.TaskGroups[0].Tasks = []*api.Task{task}
		second := *job.TaskGroups[0]
		second.Name, job.TaskGroups = new("second"), append(job.TaskGroups, &second)
		for version, want := range []int{2, 3} {
			task.SetConfig("args", []string{fmt.Sprint(60 + version)})
			done, _, err := nomad.Client.Jobs().Register(job, nil)
			for pending := true; err == nil && pending; time.Sleep(20 * time.Millisecond) {
				var eval *api.Evaluation
				eval, _, err = nomad.Client.Evaluations().Info(done.EvalID, nil)
				pending = err == nil && eval.Status == api.EvalStatusPending
			}
			if all, _, listErr := nomad.Client.Jobs().Allocations(*job.ID, false, nil); len(all) != want {
				t.Fatalf("version %d: got %d allocations, want %d (%v, %v)", version, len(all), want, err, listErr)
			}
		}
	})
}

func TestMemoryIsASetting(t *testing.T) {
	jobs := nomadtest.Start(t, "").Client.Jobs()
	for _, tc := range []struct {
		hcl, variables string
		memory, most   int
	}{
		{Netbridge, "", 128, 1024}, {Netbridge, `memory = "2000"`, 2000, 2000}, // podNetwork.jobVariables has strings
		{Agent, "oversubscribed = true", 192, 2048}, {Netbridge, `oversubscribed = "true"`, 64, 1024},
		{KubeProxy, `image = "none"`, 320, 320}, {KubeProxy, "image = \"none\"\noversubscribed = true", 128, 320},
		{Agent, "", 256, 2048}, {Agent, "memory = 3000", 3000, 3000},
	} {
		job, err := jobs.ParseHCLOpts(&api.JobsParseRequest{JobHCL: tc.hcl, Variables: tc.variables})
		if err != nil {
			t.Fatal(err)
		}
		var memory, most int
		for _, task := range job.TaskGroups[0].Tasks {
			memory, most = memory+*task.Resources.MemoryMB, most+*task.Resources.MemoryMaxMB
		}
		if memory != tc.memory || most != tc.most {
			t.Errorf("%s with %q: got %d and %d MB", *job.ID, tc.variables, memory, most)
		}
	}
}
