package agent

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
)

func write(t *testing.T, entries ...agentapi.Entry) error {
	t.Helper()
	var buf bytes.Buffer
	enc := json.NewEncoder(&buf)
	for _, e := range entries {
		e.Volume = strings.TrimPrefix(e.Volume, "/")
		if err := enc.Encode(e); err != nil {
			t.Fatal(err)
		}
	}
	return (&writer{root: "/"}).write(t.Context(), &buf)
}

func file(name, data string) agentapi.Entry {
	return agentapi.Entry{File: name, Data: []byte(data), Mode: 0o644}
}

// visible returns the visible files of a volume and their contents.
func visible(t *testing.T, dir string) string {
	t.Helper()
	var out []string
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), "..") {
			continue
		}
		path := filepath.Join(dir, e.Name())
		if real, err := filepath.EvalSymlinks(path); err == nil {
			path = real
		}
		_ = filepath.WalkDir(path, func(p string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return err
			}
			data, err := os.ReadFile(p)
			rel, _ := filepath.Rel(path, p)
			out = append(out, strings.TrimSuffix(e.Name()+"/"+rel, "/.")+"="+string(data))
			return err
		})
	}
	return strings.Join(out, " ")
}

func TestWriteFiles(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "vol")
	for _, step := range []struct {
		entries []agentapi.Entry
		want    string
	}{
		{[]agentapi.Entry{file("a", "1"), file("sub/b", "2"), file("sub/deep/c", "3")}, "a=1 sub/b=2 sub/deep/c=3"},
		{[]agentapi.Entry{file("a", "1"), file("n", "new")}, "a=1 n=new"}, // deleted and new files
		{nil, ""},
		{[]agentapi.Entry{{File: "bin", Data: []byte{0, 255, 10}, Mode: 0o400}}, "bin=\x00\xff\n"},
	} {
		if err := write(t, append(append([]agentapi.Entry{{Volume: dir}}, step.entries...),
			agentapi.Entry{End: true})...); err != nil {
			t.Fatal(err)
		}
		if got := visible(t, dir); got != step.want {
			t.Errorf("got %q, want %q", got, step.want)
		}
		if old, _ := filepath.Glob(filepath.Join(dir, "..*")); len(old) != 2 {
			t.Errorf("old versions exist: %v", old)
		}
	}
	info, err := os.Stat(filepath.Join(dir, "bin"))
	if err != nil || info.Mode().Perm() != 0o400 {
		t.Errorf("mode %v, %v", info.Mode(), err)
	}
}

func TestUnchangedFilesStay(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "vol")
	version := func() string {
		t.Helper()
		v, err := os.Readlink(filepath.Join(dir, dataLink))
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
	if err := write(t, agentapi.Entry{Volume: dir}, file("a", "1"), file("b", "2"),
		agentapi.Entry{End: true}); err != nil {
		t.Fatal(err)
	}
	first := version()
	for name, tc := range map[string]struct {
		entries []agentapi.Entry
		same    bool
	}{
		"same":       {[]agentapi.Entry{file("a", "1"), file("b", "2")}, true},
		"one less":   {[]agentapi.Entry{file("a", "1")}, false},
		"other mode": {[]agentapi.Entry{file("a", "1"), {File: "b", Data: []byte("2"), Mode: 0o600}}, false},
		"other data": {[]agentapi.Entry{file("a", "1"), file("b", "3")}, false},
	} {
		if err := write(t, append(append([]agentapi.Entry{{Volume: dir}}, tc.entries...),
			agentapi.Entry{End: true})...); err != nil {
			t.Fatal(err)
		}
		if got := version() == first; got != tc.same {
			t.Errorf("%s: unchanged = %v", name, got)
		}
		if err := write(t, agentapi.Entry{Volume: dir}, file("a", "1"), file("b", "2"),
			agentapi.Entry{End: true}); err != nil {
			t.Fatal(err)
		}
		first = version()
	}
}

// A reader never sees files of different versions.
func TestVersionsChangeAtOnce(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "vol")
	change := func(i int) {
		if err := write(t, agentapi.Entry{Volume: dir}, file("a", fmt.Sprint(i)), file("b", fmt.Sprint(i)),
			agentapi.Entry{End: true}); err != nil {
			t.Error(err)
		}
	}
	change(0)
	var wg sync.WaitGroup
	wg.Go(func() {
		for i := range 200 {
			change(i)
		}
	})
	stop := make(chan struct{})
	go func() { wg.Wait(); close(stop) }()
	for reading := true; reading; {
		select {
		case <-stop:
			reading = false
		default:
		}
		version, err := os.Readlink(filepath.Join(dir, dataLink))
		if err != nil {
			t.Fatal("the volume has no current version")
		}
		a, errA := os.ReadFile(filepath.Join(dir, version, "a"))
		b, errB := os.ReadFile(filepath.Join(dir, version, "b"))
		if errA == nil && errB == nil && string(a) != string(b) {
			t.Fatalf("read file a of version %s and file b of version %s", a, b)
		}
		if _, err := os.ReadFile(filepath.Join(dir, "a")); err != nil && !os.IsNotExist(err) {
			t.Fatal(err)
		}
	}
}

func TestBrokenOffChangesNothing(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "vol")
	if err := write(t, agentapi.Entry{Volume: dir}, file("a", "1"), agentapi.Entry{End: true}); err != nil {
		t.Fatal(err)
	}
	for name, entries := range map[string][]agentapi.Entry{
		"no end":    {{Volume: dir}, file("a", "2")},
		"outside":   {{Volume: dir}, file("a", "2"), file("../../x", "2"), {End: true}},
		"no volume": {file("a", "2"), {End: true}},
	} {
		if err := write(t, entries...); err == nil {
			t.Errorf("%s: no error", name)
		}
		if got := visible(t, dir); got != "a=1" {
			t.Errorf("%s: %q", name, got)
		}
		if old, _ := filepath.Glob(filepath.Join(dir, "..*")); len(old) != 2 {
			t.Errorf("%s: old versions exist: %v", name, old)
		}
	}
}

// The files may contain Secrets, so a failed write must leave nothing behind.
func TestFailedWriteLeavesNothing(t *testing.T) {
	need.Root(t)
	if err := os.MkdirAll(podfiles.Root, 0o700); err != nil {
		t.Fatal(err)
	}
	a := &Agent{Allocations: t.TempDir(), runs: &runs{}}
	p := pod{allocation: fmt.Sprint("failed-write-", os.Getpid())}
	if err := a.write(t.Context(), p, strings.NewReader("not a list")); err == nil {
		t.Error("got no error")
	}
	left, _ := filepath.Glob(podfiles.Dir(p.allocation) + "*")
	for _, path := range left {
		t.Errorf("%s remains", path)
		_ = os.RemoveAll(path) // the test has already failed
	}
}

// Without write access, a pod can still hold a lease, and have the runtime create a subPath.
func TestPodCannotStallItsVolume(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "vol")
	update := func(data string) error {
		return write(t, agentapi.Entry{Volume: dir}, file("a", data), agentapi.Entry{End: true})
	}
	if err := errors.Join(update("1"), os.MkdirAll(filepath.Join(dir, nextLink, "sub"), 0o755)); err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(filepath.Join(dir, "a"))
	if err == nil {
		defer f.Close()
		_, err = unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_WRLCK)
	}
	begun := time.Now()
	// The kernel breaks a lease after 45 s.
	if err = errors.Join(err, update("2")); err != nil || time.Since(begun) > 40*time.Second || visible(t, dir) != "a=2" {
		t.Errorf("got %s and error %v after %s", visible(t, dir), err, time.Since(begun))
	}
}
