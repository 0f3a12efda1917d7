package podruntime

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

func TestHostileFileValues(t *testing.T) {
	allocation := t.TempDir()
	dir, outside := filepath.Join(podfiles.EmptyDirs(allocation), "v"), filepath.Join(allocation, "outside")
	write := func(path string, n int) error {
		return os.WriteFile(path, []byte("K='"+strings.Repeat("x", n)+"'"), 0o600)
	}
	if err := errors.Join(
		os.MkdirAll(dir, 0o700), write(outside, 1), write(dir+"/large", 1<<20), write(dir+"/repeated", 1<<16),
		os.Symlink(outside, dir+"/absolute"), os.Symlink("../../../outside", dir+"/relative"),
		unix.Mkfifo(dir+"/pipe", 0o600),
	); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		"absolute": "no such file", "relative": "no such file", "../../../outside": "no such file",
		"pipe": "regular", "large": "limit of 1 MiB", "repeated": "limit of 8 MiB",
	} {
		in := &inputs.Container{Words: []string{strings.Repeat("@@", 100_000)}}
		v := runtimespec.FileValue{Name: "N", Marker: "@@", Volume: runtimespec.Volume{Name: "v"}, Path: path, Key: "K"}
		err := addFileValues(in, []runtimespec.FileValue{v}, &pod{}, allocation)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got error %v, want %q", path, err, want)
		}
	}
}
