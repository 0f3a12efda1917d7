package dirwatch

import (
	"errors"
	"io/fs"
	"os"
	"testing"
	"time"
)

// A watch depends on no other: not on one that nobody reads, that has ended, or whose directory had the same path.
func TestWatchesAreIndependent(t *testing.T) {
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	watch := func(dir string) *Watch {
		w, err := New(dir)
		must(err)
		t.Cleanup(w.Close)
		return w
	}
	dir := t.TempDir() + "/dir"
	must(os.Mkdir(dir, 0o700), os.Symlink(dir, dir+"-link"))
	former := watch(dir)
	must(os.Remove(dir), os.Mkdir(dir, 0o700), os.WriteFile(dir+"/log", nil, 0o600))
	unread, ended, w := watch(dir), watch(dir), watch(dir+"-link")
	former.Close()
	ended.Close()
	if _, err := New(dir, dir+"/none"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got the error %v for a missing directory", err)
	}
	want := func(entries bool) {
		t.Helper()
		select {
		case <-w.Changed():
		case <-time.After(time.Minute):
			t.Fatal("no change")
		}
		if w.EntriesChanged() != entries {
			t.Errorf("want EntriesChanged to be %t", entries)
		}
	}
	must(os.Truncate(dir+"/log", 1))
	want(false)
	must(os.Rename(dir+"/log", dir+"/log.1"))
	want(true)
	unread.Close()
	if w.Close(); shared != nil {
		t.Error("the instance outlives its watches")
	}
}
