package config

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestBurstErrors(t *testing.T) {
	const limits, all = "limits: {cpu: 0.5, memory: 1Gi, pods: 10}, ", "namespaceSelector: {}"
	for node, key := range map[string]string{
		"limits: {cpu: 1, pods: 1}, burst: {" + all + "}":    "limits.memory",
		"limits: {cpu: lots}":                                "limits.cpu",
		"limits: {memory: -1Gi}":                             "limits.memory",
		"limits: {pods: 1.5}":                                "limits.pods",
		"limits: {cpus: 1}":                                  "limits.cpus",
		limits + "burst: {}":                                 "burst.namespaceSelector",
		limits + "burst: {after: -1s, " + all + "}":          "burst.after",
		limits + "burst: {home: {settle: -1s}, " + all + "}": "burst.home.settle",
		limits + "taints: [], burst: {" + all + "}":          "taints",
		limits + "burst: {" + all + "}}, {name: b":           "taints",

		limits + "burst: {readyTimeout: -1s, " + all + "}":                           "burst.readyTimeout",
		limits + "burst: {home: {placeholderImage: 'a b'}, " + all + "}":             "burst.home.placeholderImage",
		limits + "burst: {namespaceSelector: {matchLabels: {'a b': c}}}":             "burst.namespaceSelector",
		limits + "burst: {podSelector: {matchExpressions: [{key: a}]}, " + all + "}": "burst.podSelector",
	} {
		_, err := load(t, "virtualNodes: [{name: a, "+node+"}]")
		if err == nil || !strings.Contains(err.Error(), "virtualNodes[0]."+key+": ") {
			t.Errorf("%s: got %v, want an error for %s", node, err, key)
		}
	}
	c, err := load(t, "virtualNodes: [{name: a, "+limits+"burst: {after: 0s, "+all+"}}]")
	if err != nil || c.VirtualNodes[0].Burst.After.Duration != 0 {
		t.Errorf("after: 0s: got %+v, error %v", c, err)
	}
}

// The configuration in docs/start/first-burst.md is valid.
func TestBurstPage(t *testing.T) {
	text, err := os.ReadFile("../../docs/start/first-burst.md")
	if err != nil {
		t.Fatal(err)
	}
	c, err := load(t, regexp.MustCompile(`(?m)^ +virtualNodes:\n( .*\n)+`).FindString(string(text)))
	if err != nil || c.VirtualNodes[0].Burst == nil {
		t.Errorf("got %+v, error %v, want a node that bursts", c, err)
	}
}
