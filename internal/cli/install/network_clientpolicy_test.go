package install

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
)

func TestClientPolicyNarrowsAfterTheLastClient(t *testing.T) {
	nomad := nomadtest.Start(t, "acl { enabled = true }\nclient {\nmeta { netbridge = \"ready\" }\n}").Client
	if _, err := nomad.ACLPolicies().Upsert(&api.ACLPolicy{Name: "p", Rules: `node { policy = "write" }`}, nil); err != nil {
		t.Fatal(err)
	}
	n := &network{Clusters: &Clusters{Nomad: nomad}}
	var p Plan
	err := n.planClientPolicy(t.Context(), &p, "p", &config.Config{VirtualNodes: []config.VirtualNode{{Namespace: "pods"}}})
	if err != nil || len(p) > 0 || len(n.Warnings) != 1 {
		t.Fatalf("beside an earlier agent: got the plan %v, the warnings %q and the error %v", p, n.Warnings, err)
	}
	relayed := &api.NodeMetaApplyRequest{Meta: map[string]*string{readiness.RelayedMeta: new("true")}}
	if _, err := nomad.Nodes().Meta().Apply(relayed, nil); err != nil {
		t.Fatal(err)
	}
	nomadtest.Eventually(t, time.Minute, "the policy is narrow", func() bool {
		if err := n.widePolicy.narrow(t.Context(), t.Output()); err != nil {
			t.Fatal(err)
		}
		got, _, err := nomad.ACLPolicies().Info("p", nil)
		return err == nil && !writesNodes.MatchString(got.Rules) && strings.Contains(got.Rules, `namespace "pods"`)
	})
}

// Only a client shows the release in a pool's machine image. With an earlier one, no new client would get pods.
func TestClientPolicyWaitsForAnEmptyAutoscaledPool(t *testing.T) {
	nomad := nomadtest.Start(t, "acl { enabled = true }\nclient {\nmeta { netbridge_relayed = \"true\" }\n}").Client
	if _, err := nomad.ACLPolicies().Upsert(&api.ACLPolicy{Name: "p", Rules: `node { policy = "write" }`}, nil); err != nil {
		t.Fatal(err)
	}
	for pool, narrows := range map[string]bool{"default": true, "empty": false} {
		n := &network{Clusters: &Clusters{Nomad: nomad}}
		vn := config.VirtualNode{Name: "cloud", Namespace: "pods", NodePool: pool, Autoscale: &config.Autoscale{}}
		var p Plan
		err := n.planClientPolicy(t.Context(), &p, "p", &config.Config{VirtualNodes: []config.VirtualNode{vn}})
		if err != nil || len(p) > 0 != narrows || len(n.Warnings) > 0 == narrows {
			t.Errorf("pool %s: got %d steps, the warnings %q and the error %v", pool, len(p), n.Warnings, err)
		}
	}
}
