package diskusage

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

func TestOfEach(t *testing.T) {
	const mib = 1 << 20
	data := bytes.Repeat([]byte("x"), mib)
	dir := t.TempDir()
	root, err := os.OpenRoot(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	deep := "deep" + strings.Repeat("/"+strings.Repeat("d", 200), 25) + "/\xff"
	for _, name := range []string{"linked", "symbolic", "sparse", "many", deep} {
		err = errors.Join(err, root.MkdirAll(name, 0o755))
	}
	for i := range 2 * batch {
		err = errors.Join(err, root.WriteFile("many/"+strconv.Itoa(i), data[:4096], 0o644))
	}
	if err := errors.Join(err,
		root.WriteFile("linked/a", data, 0o644), root.Link("linked/a", "linked/b"),
		root.Symlink("../linked", "symbolic/to"), root.WriteFile(deep+"/file", data, 0o644),
		root.WriteFile("sparse/file", nil, 0o644), os.Truncate(filepath.Join(dir, "sparse/file"), 100*mib),
	); err != nil {
		t.Fatal(err)
	}
	got, inodes, err := OfEach(t.Context(), dir)
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]int64{"linked": 1, "symbolic": 0, "sparse": 0, "many": 2, "deep": 1} {
		if size, ok := got[name]; !ok || size/mib != want {
			t.Errorf("%s has %d bytes, want %d MiB", name, size, want)
		}
	}
	if want := int64(2 + 2 + 2 + 1 + 2*batch + 28); inodes != want {
		t.Errorf("got %d inodes, want %d", inodes, want)
	}
	if got, _, err := OfEach(t.Context(), filepath.Join(dir, "missing")); len(got) != 0 || err != nil {
		t.Errorf("a missing directory has %v, error %v", got, err)
	}
}
