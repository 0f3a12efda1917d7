package config

import (
	"fmt"
	"strings"
	"testing"
)

// A configuration file with a repeated key has never started. A values file has, and must go on doing so.
func TestRepeatedKeys(t *testing.T) {
	for _, c := range []struct{ text, key, lines string }{
		{"virtualNodes: [{name: a}]\nlogLevel: info\nvirtualNodes: [{name: b}]", "virtualNodes", "lines 2 and 4"},
		{"virtualNodes:\n- name: a\n- name: b\n  'name': c", "virtualNodes[1].name", "lines 4 and 5"},
		{nodeWith("labels: {a: b, a: b}"), "virtualNodes[0].labels.a", "line 2"},
		{"nodeLabels:\r\n  <<: {c: d}\r\n  a: b\r\n  a: c", "nodeLabels.a", "lines 4 and 5"},
		{"nodeLabels:\n  &k a: b\n  *k : c", "nodeLabels.a", "lines 3 and 4"},
	} {
		_, err := LoadOrValues(fileWith(t, "\ufeff# ours\n"+c.text))
		if want := c.key + ": repeated in " + c.lines; !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: got %v, want %q", c.text, err, want)
		}
		values := fileWith(t, "\ufeffconfig:"+strings.ReplaceAll("\n"+c.text, "\n", "\n  "))
		_, err = LoadOrValues(values)
		got, want := FileWarnings(values), "config."+c.key+" is repeated in "+c.lines
		if err != nil || len(got) != 1 || got[0].Found != want {
			t.Errorf("%q: got %q and the error %v, want %q", c.text, got, err, want)
		}
	}
}

func TestMergeKeys(t *testing.T) {
	const first = "virtualNodes:\n- &a {name: a, nodePool: gpu, prePull: yes, labels: , namespace: one}\n"
	for second, helmDiffers := range map[string]bool{
		"- <<: *a\n  name: b\n  namespace: two":                  false,
		"- <<: [{namespace: two}, *a]\n  name: b":                false,
		"- <<: *a\n  <<: {namespace: two}\n  name: b":            false,
		"- namespace: two # own\n  <<: *a\n  name: b":            true,
		"- {namespace: &two two, <<: [{<<: *a}, *a], name: 'b'}": true,
	} {
		file := fileWith(t, first+second)
		c, err := LoadOrValues(file)
		if err != nil || FileWarnings(file) != nil {
			t.Fatalf("%q: %v %v", second, err, FileWarnings(file))
		}
		if n := c.VirtualNodes[1]; n.Name != "b" || n.NodePool != "gpu" || n.Namespace != "two" || !n.PrePull {
			t.Errorf("%q: got %+v", second, n)
		}
		file = fileWith(t, "config:"+strings.ReplaceAll("\n"+first+second, "\n", "\n  "))
		if c, err = LoadOrValues(file); err != nil {
			t.Fatalf("%q: %v", second, err)
		}
		got := FileWarnings(file)
		if namespace := c.VirtualNodes[1].Namespace; (len(got) == 1) != helmDiffers || (namespace == "one") != helmDiffers {
			t.Errorf("%q in values: got namespace %s and %q", second, namespace, got)
		}
	}
	if _, err := LoadOrValues(fileWith(t, "nodeLabels: &a {b: c, <<: *a}")); err == nil {
		t.Error("a map has merged itself")
	}
}
