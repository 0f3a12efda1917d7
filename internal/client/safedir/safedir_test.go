package safedir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// volume returns the working directory, which has traps. The test fails if the file outside of it changes.
func volume(t *testing.T) *Dir {
	outside := t.TempDir()
	canary := filepath.Join(outside, "canary")
	t.Chdir(t.TempDir())
	d, err := Open(".")
	must(t, err, os.WriteFile(canary, []byte("alive"), 0o600), os.WriteFile("file", []byte("12345"), 0o600),
		os.Mkdir("dir", 0o700), os.Symlink(canary, "out"), os.Symlink(outside, "outdir"), os.Symlink("file", "in"),
		os.Symlink("dir", "indir"), os.Symlink("missing", "dangling"), os.Link(canary, "hard"), unix.Mkfifo("fifo", 0o600),
		os.Symlink(outside, "dir/outdir"))
	t.Cleanup(func() {
		if data, _ := os.ReadFile(canary); string(data) != "alive" {
			t.Errorf("the file outside of the volume has %q", data)
		}
		must(t, d.Close())
	})
	return d
}

var traps = []string{"out", "outdir", "in", "indir", "dangling", "hard", "fifo"}

func TestOpensNoTrap(t *testing.T) {
	d := volume(t)
	for _, name := range append([]string{"outdir/canary", "indir/", "..", ""}, traps...) {
		for _, flag := range []int{os.O_RDONLY, os.O_WRONLY | os.O_TRUNC, os.O_RDWR | os.O_CREATE | os.O_TRUNC} {
			if _, err := d.OpenFile(name, flag, 0o600); err == nil || errors.Is(err, fs.ErrNotExist) {
				t.Errorf("OpenFile(%q, %#x): %v", name, flag, err)
			}
		}
		if _, err := d.Sub(name); err == nil {
			t.Errorf("Sub(%q) succeeds", name)
		}
	}
	if data, err := d.ReadFile("file", 5); string(data) != "12345" {
		t.Errorf("read %q, %v", data, err)
	}
	if _, err := d.ReadFile("file", 4); err == nil {
		t.Error("read more than the limit")
	}
}

func TestDoesNotWaitForLease(t *testing.T) {
	d := volume(t)
	f, err := os.Open("file")
	must(t, err)
	defer f.Close()
	_, err = unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_WRLCK)
	must(t, err)
	if _, err := d.ReadFile("file", 5); !errors.Is(err, unix.EWOULDBLOCK) {
		t.Errorf("got %v", err)
	}
}

func TestReplaceAndCreate(t *testing.T) {
	d := volume(t)
	fill := func(f *os.File) error { _, err := f.WriteString("new"); return err }
	for _, name := range traps {
		if err := d.Create(name, fill); !errors.Is(err, fs.ErrExist) {
			t.Errorf("Create(%q): %v", name, err)
		}
		must(t, d.Replace(name, fill))
	}
	must(t, d.Create("created", fill))
	if d.Replace("created", func(*os.File) error { return unix.ENOSPC }) == nil {
		t.Error("the error is lost")
	}
	for _, name := range append([]string{"created"}, traps...) {
		if data, err := d.ReadFile(name, 3); string(data) != "new" {
			t.Errorf("%s has %q, %v", name, data, err)
		}
	}
	if left, _ := filepath.Glob(PartialPrefix + "*"); len(left) > 0 {
		t.Errorf("%v are left", left)
	}
}

func TestRemovesDeepTreeWithFewDescriptors(t *testing.T) {
	d := volume(t)
	must(t, os.Chdir("dir"))
	for range 300 {
		must(t, os.WriteFile("f", nil, 0o600), os.Mkdir("d", 0o700), os.Chdir("d"))
	}
	var limit unix.Rlimit
	must(t, os.Chdir("/"), unix.Getrlimit(unix.RLIMIT_NOFILE, &limit))
	must(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 64, Max: limit.Max}))
	must(t, d.Each(d.RemoveAll), d.RemoveAll("missing"), unix.Setrlimit(unix.RLIMIT_NOFILE, &limit))
	must(t, d.Each(func(name string) error { return errors.New(name + " is left") }))
}
