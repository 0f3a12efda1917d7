package projection

import (
	"bytes"
	"encoding/json"
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// The entries for a VM contain the values of its items. Missing optional variables are omitted. Other missing values
// are an error.
func TestProgram(t *testing.T) {
	r := newFixture(t, cm("c", map[string]string{"k": "one"}), sec("s", map[string][]byte{"p": []byte(hidden)}))
	pod := user("u", []string{"c"}, []string{"s"})
	r.ready(pod)
	disk := translate.Disk{Path: "d", Memory: true, SizeMB: 1, Archive: true, Program: &translate.Program{
		Env: []translate.Variable{
			{Name: "A", Value: translate.Value{{Text: "at "}, {Item: "cm"}}},
			{Name: "B", Value: translate.Value{{Item: "none"}}},
			{Name: "C", Value: translate.Value{{Text: "-"}, {Item: "none"}}},
		},
		Words: []translate.Value{{{Text: "serve"}}, {{Item: "sec"}}}, Dir: "/srv", Message: "/dev/last",
	}, Files: []translate.VolumeFile{{Path: "volumes/v/a", Item: "sec", Mode: 0o400}, {Path: "volumes/v/b", Item: "none"}}}
	vm := &translate.VM{Task: "web", Disks: []translate.Disk{disk},
		Image: &translate.Image{Source: "disks/a", Username: "cm", Password: "sec"}}
	f := &translate.Files{VM: vm, Items: []translate.Item{itemCM("cm", "c", "k", false),
		itemSec("sec", "s", "p", false), itemCM("none", "c", "x", true)}}
	list, _, _, err := r.Files(background, pod, f, nil)
	if err != nil {
		t.Fatal(err)
	}
	var got []agentapi.Entry
	for dec := json.NewDecoder(bytes.NewReader(list)); ; {
		var e agentapi.Entry
		if dec.Decode(&e) != nil {
			break
		}
		got = append(got, e)
	}
	sum, err := r.Sum(background, pod, f)
	if err != nil || sum == "" {
		t.Fatalf("got the sum %q: %v", sum, err)
	}
	want := []agentapi.Entry{
		{VM: &agentapi.VM{Task: "web", Image: &agentapi.Image{Source: "disks/a", Username: "one", Password: hidden}}},
		{Disk: "d", Memory: true, SizeMB: 1, Archive: true, Process: &agentapi.Process{
			Env:   []agentapi.Variable{{Name: "A", Value: []byte("at one")}, {Name: "C", Value: []byte("-")}},
			Words: [][]byte{[]byte("serve"), []byte(hidden)}, Dir: "/srv", Message: "/dev/last",
		}},
		{File: "volumes/v/a", Data: []byte(hidden), Mode: 0o400}, {End: true, Stamp: agentapi.Stamp{Sum: sum}},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	f.Items[2].Optional = false
	var missing *translate.MissingError
	if _, _, _, err := r.Files(background, pod, f, nil); !errors.As(err, &missing) {
		t.Errorf("%v", err)
	}
}
