package devcluster

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

func TestRemoveAllKeepsMountedData(t *testing.T) {
	need.Root(t)
	server, root := t.TempDir(), t.TempDir()
	point, file := filepath.Join(root, "state", "a volume"), filepath.Join(server, "data")
	err := errors.Join(os.WriteFile(file, nil, 0o600), os.MkdirAll(point, 0o700), os.Symlink(".", root+"/link"),
		unix.Mount(server, point, "", unix.MS_BIND, ""), unix.Mount(server, point, "", unix.MS_BIND, ""))
	if err != nil {
		t.Fatal(err)
	}
	if err := RemoveAll(root + "/link/state"); err != nil || exists(root+"/state") || !exists(file) {
		t.Errorf("error: %v; the directory exists: %t; the data exists: %t", err, exists(root+"/state"), exists(file))
	}
}
