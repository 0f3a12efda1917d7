package agent

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	nomadapi "github.com/hashicorp/nomad/api"

	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
)

// stopAtWarning ends a watch when it has judged a failed request.
type stopAtWarning struct {
	hclog.Logger
	stop func()
}

func (l stopAtWarning) Warn(string, ...any) { l.stop() }

// Helm alone can add a virtual node with a new Nomad namespace. The pods of the other namespaces still work.
func TestOneUnreadableNamespaceIsNoFault(t *testing.T) {
	nomad := nomadtest.Start(t, "acl { enabled = true }\nclient {\nmeta { netbridge_pods_a = \"added,default\" }\n}")
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	clients, _, err := nomad.Client.Nodes().List(nil)
	must(nil, err)
	for readable, fault := range map[string]bool{"default": false, "unused": true} {
		rules := strings.Replace(deploynomad.NetbridgeAgent, `"default"`, `"`+readable+`"`, 1)
		must(nomad.Client.ACLPolicies().Upsert(&nomadapi.ACLPolicy{Name: readable, Rules: rules}, nil))
		token, _, err := nomad.Client.ACLTokens().Create(&nomadapi.ACLToken{Type: "client", Policies: []string{readable}}, nil)
		must(nil, err)
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		a := &Agent{Config: &Config{NetworkPolicies: true}, Log: stopAtWarning{stop: stop}, id: fabric.ID("nomad/" + clients[0].ID)}
		a.Nomad, err = nomadapi.NewClient(&nomadapi.Config{Address: nomad.Address, SecretID: token.SecretID})
		must(nil, err)
		a.watchClient(ctx)
		if cause := a.newReport(t.Context()).Cause; strings.Contains(cause, "token cannot") != fault {
			t.Errorf("with a token for %s: got the cause %q", readable, cause)
		}
	}
}
