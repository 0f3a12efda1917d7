package dirwalk

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// walk calls visit for each entry below the current directory, after the entries below it.
func walk(s *Stack, visit func(name string)) error {
	return s.Each(func(name string) (err error) {
		if fd, notDir := unix.Openat(s.FD(), name, unix.O_DIRECTORY, 0); notDir == nil {
			err = errors.Join(s.Push(fd), walk(s, visit), s.Pop())
		}
		visit(name)
		return err
	}, func(err error) error { return err })
}

func open(t *testing.T, dir string) *Stack {
	s := &Stack{}
	fd, err := unix.Open(dir, unix.O_DIRECTORY, 0)
	if err := errors.Join(err, s.Push(fd)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

// A directory that was closed on the way continues where it was, also across batches.
func TestEachEntryOnceWithFewDescriptors(t *testing.T) {
	const levels, width = 5 * OpenLevels, 300
	top := t.TempDir()
	for i := range width {
		if err := os.MkdirAll(filepath.Join(top, strings.Repeat("d/", levels), fmt.Sprint("wide", i)), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	descriptors := func() int { all, _ := os.ReadDir("/proc/self/fd"); return len(all) }
	seen, before, most := map[string]int{}, descriptors(), 0
	err := walk(open(t, top), func(name string) { seen[name]++; most = max(most, descriptors()-before) })
	if err != nil || len(seen) != width+1 || seen["d"] != levels || most > OpenLevels+2 {
		t.Errorf("got %d names, %d levels, %d descriptors and the error %v", len(seen), seen["d"], most, err)
	}
	for name, n := range seen {
		if n != 1 && name != "d" {
			t.Errorf("%s came %d times", name, n)
		}
	}
}

// The way back must not lead to another directory than the one that the walk came from.
func TestMovedDirectory(t *testing.T) {
	top, outside := t.TempDir(), t.TempDir()
	deep := filepath.Join(top, strings.Repeat("d/", 2*OpenLevels))
	if err := errors.Join(os.MkdirAll(deep+"/last", 0o700), os.Mkdir(outside+"/canary", 0o700)); err != nil {
		t.Fatal(err)
	}
	s := open(t, top)
	err := walk(s, func(name string) {
		if name == "canary" || name == "last" && os.Rename(deep, outside+"/d") != nil {
			t.Errorf("the walk has reached %s", name)
		}
	})
	if !errors.Is(err, ErrMoved) || s.Depth() != 0 || s.FD() < 0 {
		t.Errorf("got %v at the depth %d", err, s.Depth())
	}
}
