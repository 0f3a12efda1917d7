package hostvolumes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
)

func (c clients) HasVolume(_ context.Context, client, name string) (bool, error) {
	if client == "silent" {
		return false, errors.New("unreachable")
	}
	return slices.Contains(c[client], name), nil
}

// The claim has had a volume, whose PersistentVolume is not in etcd.
func TestProvisionFindsTheOwnVolume(t *testing.T) {
	for _, c := range []struct {
		agents clients
		want   string // the client, or a part of the error
	}{
		{clients{"a": nil, "b": {"pvc-own"}}, "b"},
		{clients{"a": nil, "b": {"pvc-other"}}, "a"},
		{clients{"a": nil, "b": {"pvc-own"}, "silent": nil}, "b"},
		{clients{"a": nil, "b": nil, "silent": nil}, "may have data on Nomad client silent"},
		{clients{"a": {"pvc-own"}, "b": {"pvc-own"}}, "volume adopt"},
	} {
		var list []Client
		for id := range c.agents {
			list = append(list, Client{ID: id, Name: id, Ready: id == "a"})
		}
		before := len(c.agents["a"])
		p := &provisioner{Options{Kube: fake.NewClientset(), Agents: c.agents, Log: hclog.NewNullLogger(), Nodes: []Node{
			{Name: "nomad", Clients: func() []Client { return slices.Clone(list) }},
		}}}
		pv, _, err := p.Provision(t.Context(), optionsFor("pvc-own", "nomad", nil, corev1.ReadWriteOnce))
		if len(c.want) > 1 && !strings.Contains(fmt.Sprint(err), c.want) ||
			len(c.want) == 1 && (err != nil || localpv.Client(pv) != c.want) {
			t.Errorf("%v: got %v (error: %v), want %q", c.agents, pv, err, c.want)
		}
		if c.want != "a" && len(c.agents["a"]) != before {
			t.Errorf("the claim has a second volume: %v", c.agents)
		}
	}
}
