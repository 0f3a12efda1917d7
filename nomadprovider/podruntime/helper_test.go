package podruntime

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// An image cannot choose the program that reports a failed start.
func TestEndIgnoresImage(t *testing.T) {
	c, name := newRecorded(t, "", runtimespec.Rule{})
	c.static()
	c.args, c.env = []string{"nothing"}, c.env[:1]
	c.want(runtimespec.Container{Message: "/dev/termination-log", Rule: &runtimespec.Rule{}})
	image := filepath.Join(c.bundle, c.root)
	if err := errors.Join(os.Mkdir(image+"/own", 0o755), os.Symlink("/proc/self/cwd/own", image+"/.k8s"),
		os.WriteFile(image+"/own/program", []byte("#!/bin/sh\necho of the image\n"), 0o755)); err != nil {
		t.Fatal(err)
	}
	if out, err := c.run(""); strings.Contains(out, "of the image") || err != nil {
		t.Fatalf("%q, %v", out, err)
	}
	if r := record(t, name); !strings.HasPrefix(r.Last().Message, runtimespec.StartError) {
		t.Errorf("%+v", r)
	}
}
