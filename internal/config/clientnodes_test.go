package config

import (
	"strings"
	"testing"
)

func TestHasNode(t *testing.T) {
	n := VirtualNode{Name: "a", NodePerClient: true, MaxClients: 10}
	for _, name := range n.NodeNames() {
		if !n.HasNode(name) {
			t.Errorf("%s is missing", name)
		}
	}
	for _, name := range []string{"b", "a-vnode-0", "a-vnode-11", "a-vnode-01", "a-vnode-", "a-vnode-1-vnode-1"} {
		if n.HasNode(name) {
			t.Errorf("%s counts as a Node", name)
		}
	}
	if n.NodePerClient = false; n.HasNode("a-vnode-1") || len(n.NodeNames()) != 1 {
		t.Error("clients have Nodes without nodePerClient")
	}
}

func TestInvalidClientNodes(t *testing.T) {
	for want, nodes := range map[string][]VirtualNode{
		"maxClients: -1 must be from 1":      {{Name: "a", NodePerClient: true, MaxClients: -1}},
		`clientMeta: "a b" cannot be`:        {{Name: "a", NodePerClient: true, ClientMeta: []string{"a b"}}},
		"clientMeta: remove it":              {{Name: "a", ClientMeta: []string{"rack"}}},
		"must have at most 53 characters":    {{Name: strings.Repeat("a", 54), NodePerClient: true}},
		`the name of virtual node "a-vnode-`: {{Name: "a", NodePerClient: true}, {Name: "a-vnode-128"}},
	} {
		c := Config{VirtualNodes: nodes}
		c.Complete()
		if err := c.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}
