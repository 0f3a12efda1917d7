package devcluster

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
)

func clusterInTemp(t *testing.T) *Cluster {
	dir, err := os.MkdirTemp("/tmp", "") // short enough to have Nomad's directory
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return &Cluster{opts: Options{Dir: dir}}
}

// If the guest hangs, the job of that test is purged before qemu has ended. So Down has no job to wait for.
func TestOwnsTheTestOfKVM(t *testing.T) {
	c, other := clusterInTemp(t), clusterInTemp(t)
	for program, want := range map[string]bool{"/usr/bin/qemu-system-x86_64": true, "bash": false} {
		cmd := exec.Command("sh", "-c", "echo; read line")
		cmd.Args[0], cmd.Dir = program, filepath.Join(c.nomadDir(), "alloc", "a", "guest")
		in, inErr := cmd.StdinPipe()
		out, outErr := cmd.StdoutPipe()
		if err := errors.Join(inErr, outErr, os.MkdirAll(cmd.Dir, 0o700), cmd.Start()); err != nil {
			t.Fatal(err)
		}
		_, _ = out.Read(make([]byte, 1)) // /proc has the arguments only some time after Start
		if got, foreign := c.ownsVM(cmd.Process.Pid), other.ownsVM(cmd.Process.Pid); got != want || foreign {
			t.Errorf("%s: got %t, want %t; another cluster owns it: %t", program, got, want, foreign)
		}
		in.Close()
		_ = cmd.Wait() // read fails
	}
}

// Nomad can remove an allocation just before the agent stops, or after that.
func TestFilesOfRemovedAllocation(t *testing.T) {
	c, other, root := clusterInTemp(t), clusterInTemp(t), t.TempDir()
	for id, of := range map[string]*Cluster{"own": c, "foreign": other} {
		files := filepath.Join(root, id+".fs", "files")
		if err := errors.Join(os.MkdirAll(files, 0o700), os.Symlink(files, filepath.Join(root, id)),
			os.Symlink(filepath.Join(of.nomadDir(), "alloc", id), filepath.Join(files, podfiles.Owner))); err != nil {
			t.Fatal(err)
		}
	}
	c.clearPodFiles(root)
	if left, _ := filepath.Glob(root + "/*"); len(left) != 2 || !exists(root+"/foreign/") {
		t.Errorf("got %q, want only the files of the other cluster", left)
	}
}
