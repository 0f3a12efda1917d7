// Package powercut shows a test what a power cut does to files.
package powercut

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/loopdisk"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

// Disk returns the directory of a new disk with 64 MiB. cut loses all that was not synced there. It needs all files on
// the disk to be closed.
func Disk(t *testing.T) (dir string, cut func()) {
	t.Helper()
	need.Root(t)
	need.Programs(t, "mkfs.ext4")
	need.File(t, "/dev/loop-control")
	disk := loopdisk.Disk(filepath.Join(t.TempDir(), "disk"))
	t.Cleanup(func() { must(t, disk.Remove()) })
	must(t, disk.Mount(t.Context(), 64<<20))
	return string(disk), func() {
		t.Helper()
		must(t, disk.Cut())
		must(t, disk.Restore(t.Context()))
	}
}

// Damages runs a subtest for each thing that a power cut can leave of a file that was not synced.
func Damages(t *testing.T, test func(t *testing.T, damage func(path string))) {
	for name, left := range map[string]func([]byte) []byte{
		"empty": func([]byte) []byte { return nil },
		"cut":   func(data []byte) []byte { return data[:len(data)/2] },
		"zeros": func(data []byte) []byte { return make([]byte, len(data)) },
	} {
		t.Run(name, func(t *testing.T) {
			test(t, func(path string) {
				t.Helper()
				data, err := os.ReadFile(path)
				must(t, err)
				must(t, os.WriteFile(path, left(data), 0o600))
			})
		})
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
