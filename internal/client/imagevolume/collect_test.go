package imagevolume

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// The last user of a copy goes while the collection for the one before it still reads the links.
func TestOverlappingCollections(t *testing.T) {
	t.Chdir(t.TempDir())
	s := &Store{Dir: "copies", Links: "*.image"}
	dir := filepath.Join(s.Dir, "id")
	for i := range 500 {
		if err := os.Symlink("other", fmt.Sprint("z", i, ".image")); err != nil {
			t.Fatal(err)
		}
	}
	for round := range 50 {
		if err := errors.Join(os.MkdirAll(dir, 0o700), os.Symlink(dir, "a.image")); err != nil {
			t.Fatal(err)
		}
		earlier := make(chan error)
		go func() { earlier <- s.Collect() }()
		time.Sleep(time.Duration(round) * 50 * time.Microsecond)
		if err := errors.Join(os.Remove("a.image"), s.Collect(), <-earlier); err != nil || exists(dir) {
			t.Fatalf("round %d: the unused copy stays (%v)", round, err)
		}
	}
}
