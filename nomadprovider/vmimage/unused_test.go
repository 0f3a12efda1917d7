package vmimage

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestRemoveUnused(t *testing.T) {
	c, err := Open(t.TempDir(), nil)
	if err != nil {
		t.Fatal(err)
	}
	path := func(name string) string { return filepath.Join(c.dir, images, name) }
	for _, name := range []string{"unused", "locked", "linked"} {
		if err := os.WriteFile(path(name), nil, 0o444); err != nil {
			t.Fatal(err)
		}
	}
	locked, err := OpenLocked(path("locked"))
	if err != nil {
		t.Fatal(err)
	}
	defer locked.Close()
	c.now = func() time.Time { return time.Now().Add(time.Minute) }
	n := c.RemoveUnused([]string{path("linked")})
	if _, err := os.Stat(path("unused")); n != 1 || err == nil {
		t.Errorf("%d images were deleted, and %q are left", n, c.byAge(images))
	}
}
