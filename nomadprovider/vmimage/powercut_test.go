package vmimage

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/powercut"
)

// copyDisk copies the disk of a container image into a cache, and returns its path.
func copyDisk(t *testing.T, c *Cache) string {
	t.Helper()
	f, err := c.Copy(t.Context(), "id", "", (&image{files: map[string]string{"/disk/a": "disk"}}).at)
	if err := errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
	return f.Name()
}

func wantDisk(t *testing.T, path string) {
	t.Helper()
	if got, err := os.ReadFile(path); string(got) != "disk" {
		t.Errorf("got %q (error: %v)", got, err)
	}
}

func TestImageOutlastsPowerCut(t *testing.T) {
	dir, cut := powercut.Disk(t)
	c, err := Open(dir, checkDisk)
	if err != nil {
		t.Fatal(err)
	}
	c.setDisk(t, 1<<40, 0)
	path := copyDisk(t, c)
	cut()
	wantDisk(t, path)
}

func TestDamagedNameCountsAsMissing(t *testing.T) {
	powercut.Damages(t, func(t *testing.T, damage func(string)) {
		c := newCache(t)
		copyDisk(t, c)
		damage(filepath.Join(c.dir, names, c.files(t, names)[0]))
		wantDisk(t, copyDisk(t, c))
	})
}
