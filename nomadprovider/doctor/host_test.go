package doctor

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/hostcheck"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
)

// A script takes the place of the agent's program, to give the answers of other machines and versions. The tests in
// test/e2e and test/host have the real program.
func TestHostProblems(t *testing.T) {
	nomad := nomadtest.Start(t, "")
	d := &Doctor{Config: testConfig(nil), Nomad: nomad.Client}
	d.Config.Nomad.Address = nomad.Address
	program := filepath.Join(t.TempDir(), "agent")
	task := api.NewTask(agentapi.Task, "raw_exec").SetConfig("command", "/bin/sh").
		SetConfig("args", []string{"-c", "ln -s " + program + " local/" + agentapi.Program + "; exec sleep 600"})
	job := api.NewServiceJob(agentapi.Job, agentapi.Job, "", 50).AddTaskGroup(api.NewTaskGroup("agent", 1).AddTask(task))
	job.Namespace = new(agentapi.Namespace)
	if _, err := nomad.Client.Namespaces().Register(&api.Namespace{Name: agentapi.Namespace}, nil); err != nil {
		t.Fatal(err)
	}
	if _, _, err := nomad.Client.Jobs().Register(job, nil); err != nil {
		t.Fatal(err)
	}
	for start := time.Now(); len(d.runningAgents(t.Context(), &report.Report{})) == 0; time.Sleep(50 * time.Millisecond) {
		if time.Since(start) > time.Minute {
			t.Fatal("the job does not run")
		}
	}
	answer := func(script string) *report.Report {
		if err := os.WriteFile(program, []byte("#!/bin/sh\n"+script), 0o755); err != nil {
			t.Fatal(err)
		}
		return d.Run(t.Context())
	}

	expect(t, answer(`[ "$*" = check ] && echo {}`), checkSystem, report.OK, "inotify")
	expect(t, answer(`echo 'unknown arguments ["check"]' >&2; exit 1`), checkSystem, report.Unknown, "too old")
	expect(t, answer("echo no Docker >&2; exit 1"), checkSystem, report.Unknown, "no Docker")

	problems, _ := json.Marshal(report.Report{
		Checks: hostcheck.Machine(os.DirFS(t.TempDir()), hostcheck.Docker{LiveRestore: true}),
	})
	r := answer("cat <<'END'\n" + string(problems) + "\nEND")
	expect(t, r, "Docker's live-restore", report.Warn, "drain")
	if got, want := find(t, r, "Docker's live-restore").Where, find(t, r, "CPU scale").Where; got != want {
		t.Errorf("the problem is at %q, want %q", got, want)
	}
}
