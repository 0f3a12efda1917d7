package diskusage

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/dirwalk"
)

func TestOfEach(t *testing.T) {
	const mib, batch = 1 << 20, 256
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
		if size, ok := got[name]; !ok || size.Bytes/mib != want {
			t.Errorf("%s has %d bytes, want %d MiB", name, size.Bytes, want)
		}
	}
	if want := int64(2 + 2 + 2 + 1 + 2*batch + 28); inodes != want {
		t.Errorf("got %d inodes, want %d", inodes, want)
	}
	if got, _, err := OfEach(t.Context(), filepath.Join(dir, "missing")); len(got) != 0 || err != nil {
		t.Errorf("a missing directory has %v, error %v", got, err)
	}
}

// nest creates a directory with levels below it. The last level has width directories.
func nest(t *testing.T, path string, levels, width int) {
	t.Helper()
	err := os.Mkdir(path, 0o700)
	fd, _ := unix.Open(path, unix.O_DIRECTORY, 0)
	for range levels - 1 {
		err = errors.Join(err, unix.Mkdirat(fd, "d", 0o700))
		next, _ := unix.Openat(fd, "d", unix.O_DIRECTORY, 0)
		err, fd = errors.Join(err, unix.Close(fd)), next
	}
	for i := range width {
		err = errors.Join(err, unix.Mkdirat(fd, strconv.Itoa(i), 0o700))
	}
	if err := errors.Join(err, unix.Close(fd)); err != nil {
		t.Fatal(err)
	}
}

// Few descriptors suffice up to the limit. A tree beyond it hides neither its other entries nor other trees.
func TestDeepTrees(t *testing.T) {
	const width = 500
	dir := t.TempDir()
	levels := map[string]int{"wide": 2 * dirwalk.OpenLevels, "at": MaxDepth, "beyond": MaxDepth + 1}
	for name, n := range levels {
		nest(t, filepath.Join(dir, name), n, width)
	}
	var old unix.Rlimit
	if err := errors.Join(unix.Getrlimit(unix.RLIMIT_NOFILE, &old),
		unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 2 * dirwalk.OpenLevels, Max: old.Max})); err != nil {
		t.Fatal(err)
	}
	defer unix.Setrlimit(unix.RLIMIT_NOFILE, &old)
	got, _, err := OfEach(t.Context(), dir)
	if failed, _ := errors.AsType[Errors](err); len(failed) != 1 || failed["beyond"] != ErrTooDeep ||
		!strings.Contains(err.Error(), strconv.Itoa(MaxDepth)) {
		t.Errorf("got the error %v, want the limit for one tree", err)
	}
	for name, n := range levels {
		if got[name].Inodes != int64(n+width) {
			t.Errorf("%s has %d inodes, want %d", name, got[name].Inodes, n+width)
		}
	}
}
