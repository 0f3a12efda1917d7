package allocaccess

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// TestClientToken uses the shipped policy of the clients on a real Nomad.
func TestClientToken(t *testing.T) {
	nomad := nomadtest.Start(t, "acl { enabled = true }")
	admin, ctx := nomad.Client, t.Context()
	records = podruns.Dir(t.TempDir())
	must := func(results ...any) {
		t.Helper()
		if err, _ := results[len(results)-1].(error); err != nil {
			t.Fatal(err)
		}
	}
	must(admin.ACLPolicies().Upsert(&api.ACLPolicy{Name: "client", Rules: deploynomad.NetbridgeAgent}, nil))
	token, _, err := admin.ACLTokens().Create(&api.ACLToken{Type: "client", Policies: []string{"client"}}, nil)
	must(err)
	client, err := api.NewClient(&api.Config{Address: nomad.Address, SecretID: token.SecretID})
	must(err)
	var node string
	run := func(namespace string) (allocation string) {
		must(admin.Namespaces().Register(&api.Namespace{Name: namespace}, nil))
		job := api.NewBatchJob("job", "job", "global", 50).AddDatacenter("*").AddTaskGroup(
			api.NewTaskGroup("g", 1).AddTask(api.NewTask("t", "raw_exec").SetConfig("command", "true")))
		must(admin.Jobs().Register(job, &api.WriteOptions{Namespace: namespace}))
		nomadtest.Eventually(t, time.Minute, "the job ends", func() bool {
			all, _, _ := admin.Jobs().Allocations("job", false, query(ctx, namespace))
			if len(all) > 0 {
				allocation, node = all[0].ID, all[0].NodeID
			}
			return len(all) > 0 && all[0].ClientStatus == api.AllocClientStatusComplete
		})
		return allocation
	}
	own, other := run("default"), run("other")

	for _, request := range []string{
		"GET /v1/job/job?namespace=other", "GET /v1/jobs?namespace=other", "GET /v1/agent/self",
		"GET /v1/client/fs/ls/" + other, "GET /v1/client/fs/ls/" + own, "GET /v1/var/nomad/jobs/job",
		"PUT /v1/node/" + node + "/drain", "PUT /v1/node/" + node + "/eligibility",
		"PUT /v1/node/" + node + "/purge", "PUT /v1/allocation/" + own + "/stop",
	} {
		if method, path, _ := strings.Cut(request, " "); method == "GET" {
			_, err = client.Raw().Query(path, new(any), nil)
		} else {
			_, err = client.Raw().Write(path, struct{}{}, nil, nil)
		}
		if !connect.Denied(err) {
			t.Errorf("%s: got the error %v, want a denial", request, err)
		}
	}
	mark := &api.NodeMetaApplyRequest{NodeID: node, Meta: map[string]*string{"a": new("b")}}
	if _, err := client.Nodes().Meta().Apply(mark, nil); !connect.Denied(err) {
		t.Errorf("a change of metadata: got the error %v, want a denial", err)
	}

	expect := func(when, allocation, want string, gone bool) {
		t.Helper()
		got := "foreign"
		job, err := Job(ctx, client, allocation)
		if err != nil {
			got = "unknown"
		} else if job != nil {
			got = *job.ID
		}
		if isGone := Gone(ctx, client, allocation); got != want || isGone != gone {
			t.Errorf("%s: got %s (%v) and gone=%t, want %s and %t", when, got, err, isGone, want, gone)
		}
	}
	podsIn := func(namespaces string) {
		meta := map[string]*string{readiness.NamespacesPrefix + "test": &namespaces}
		must(admin.Nodes().Meta().Apply(&api.NodeMetaApplyRequest{Meta: meta}, nil))
	}
	expect("a readable job", own, "job", false)
	expect("without a list of namespaces", other, "unknown", false)
	podsIn("default,other")
	expect("the token lacks a namespace of pods", other, "unknown", false)
	podsIn("default")
	expect("the job of another team", other, "foreign", false)

	record := string(records) + "/" + assume.ContainerName(other, "t") + ".json"
	must(os.WriteFile(record, nil, 0o600))
	expect("a pod in a former namespace", other, "unknown", false)
	must(os.Remove(record))

	must(admin.Jobs().Deregister("job", true, nil))
	nomadtest.Eventually(t, time.Minute, "Nomad forgets the allocation", func() bool {
		_, _, err := admin.Allocations().Info(own, nil)
		return admin.System().GarbageCollect() == nil && connect.NotFound(err)
	})
	expect("a purged job", own, "unknown", true)

	third := run("third")
	expect("the job of a third team", third, "foreign", false)
	must(admin.ACLTokens().Delete(token.AccessorID, nil))
	expect("a revoked token", third, "unknown", false)
	client.SetSecretID("")
	expect("no token", third, "unknown", false)
}
