package config

import (
	"strings"
	"testing"
)

func TestBadPoolsAndSites(t *testing.T) {
	const size = "resources: {cpu: 1, memory: 1Gi}"
	pool := func(settings string) string { return "virtualNodes: [{name: a, autoscale: {" + settings + "}}]" }
	for text, want := range map[string]string{
		pool(size):                               "",
		pool(""):                                 "set cpu and memory",
		pool("resources: {cpu: 0, memory: 1Gi}"): "resources.cpu",
		pool("resources: {cpu: 1, memory: 4096}"):        "add a unit",
		pool("resources: {cpu: 1, memory: 1Gi, gpu: 1}"): "resources.gpu",
		pool(size + ", arch: x86_64"):                    "autoscale.arch",
		pool(size + ", runtimeClasses: [kata]"):          "runtimeClasses",
		pool(size + ", scaleDownAfter: -1s"):             "scaleDownAfter",
		pool(size + "}}, {name: b, autoscale: {" + size): "scales the same clients",
		"site: east":    "",
		"site: East":    "a-z",
		"site: webhook": "choose another",
		"site: east\nvirtualNodes: [{name: nomad}]":                     "use nomad-east",
		"site: east\nvirtualNodes: [{name: a, network: cni/netbridge}]": "pod network",
		"nodeLabels: {nomad-kubelet.io/site: east}":                     "set site",
	} {
		var c Config
		if err := Decode([]byte(text), &c); err != nil {
			t.Fatal(err)
		}
		c.Complete()
		if err := c.Validate(); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}
