package shipped

import (
	"os"
	"slices"
	"strings"
	"testing"
)

const root = "../../../"

func TestAllAreInCmd(t *testing.T) {
	entries, err := os.ReadDir(root + "cmd")
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	if want := slices.Sorted(slices.Values(All())); err != nil || !slices.Equal(names, want) {
		t.Errorf("cmd has %q (error: %v), want %q", names, err, want)
	}
}

func TestAllAreInThePackage(t *testing.T) {
	data, err := os.ReadFile(root + "deploy/packages/nfpm.yaml")
	if err != nil {
		t.Fatal(err)
	}
	files := strings.FieldsFunc(string(data), func(r rune) bool { return strings.ContainsRune(" \n\"}", r) })
	for _, name := range All() {
		if !slices.Contains(files, "/usr/lib/nomad-kubelet/"+name) {
			t.Errorf("the package lacks %s", name)
		}
	}
}
