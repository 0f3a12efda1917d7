package install

import (
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
)

// The leader ends before it has released the logs of all pods. The agents stay for another cluster, and would keep them.
func TestUninstallDeletesKeptLogs(t *testing.T) {
	need.Root(t)
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	nomad := nomadtest.Start(t, `acl { enabled = true }
		client { options { "driver.allowlist" = "raw_exec" } }`)
	token, _, err := nomad.Client.ACLTokens().Self(nil)
	must(nil, err)
	t.Setenv("NOMAD_ADDR", nomad.Address)
	t.Setenv("NOMAD_TOKEN", token.SecretID)
	c, calls := &Clusters{Nomad: nomad.Client, id: "ours"}, filepath.Join(t.TempDir(), "calls")
	must(c.Nomad.ACLPolicies().Upsert(&api.ACLPolicy{Name: "other", Description: description, Rules: `node { policy = "read" }`}, nil))
	must(c.Nomad.Namespaces().Register(&api.Namespace{Name: agentapi.Namespace}, nil))
	task := api.NewTask(agentapi.Task, "raw_exec").SetConfig("command", "/bin/sleep").SetConfig("args", []string{"600"})
	task.Templates = []*api.Template{{
		DestPath: new("local/" + agentapi.Program), Perms: new("755"), EmbeddedTmpl: new("#!/bin/sh\necho $* >>" + calls + "\n"),
	}}
	job := api.NewSystemJob(agentapi.Job, agentapi.Job, "global", 50).AddDatacenter("*").
		AddTaskGroup(api.NewTaskGroup("g", 1).AddTask(task))
	_, _, err = c.Nomad.Jobs().Register(job, write(t.Context(), agentapi.Namespace))
	must(nil, err)
	defer func() { must(nil, c.purge(t.Context(), agentapi.Namespace, agentapi.Job)) }()
	must(nil, poll(t.Context(), time.Minute, func() error {
		all, _, err := c.Nomad.Jobs().Allocations(agentapi.Job, false, query(t.Context(), agentapi.Namespace))
		if err == nil && (len(all) == 0 || all[0].ClientStatus != api.AllocClientStatusRunning) {
			return os.ErrNotExist
		}
		return err
	}))

	var repeated Plan
	if must(nil, c.planJobRemoval(t.Context(), &repeated, "ours", true)); len(repeated) > 0 {
		t.Errorf("a finished uninstallation has the steps %v", repeated)
	}
	p := Plan{{Action: "delete the leader", apply: func() error { return nil }}}
	must(nil, c.planJobRemoval(t.Context(), &p, "ours", true))
	must(nil, p.Run(io.Discard, true))
	if got, _ := os.ReadFile(calls); string(got) != "release-logs ours\n" {
		t.Errorf("the agent's program got the calls %q", got)
	}
}
