package podlogs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

const web = "default_p_6e8bc430/web"

// engine simulates the files of a Docker engine and the directory of an allocation.
type engine struct {
	t    *testing.T
	dir  Dir
	from Source
}

func newEngine(t *testing.T) *engine {
	e := &engine{t, Dir(filepath.Join(t.TempDir(), "pods")),
		Source{DataRoot: t.TempDir(), Allocation: filepath.Join(t.TempDir(), "alloc", "a1")}}
	e.must(os.MkdirAll(e.from.Allocation, 0o755))
	return e
}

func (e *engine) must(err error) {
	e.t.Helper()
	if err != nil {
		e.t.Fatal(err)
	}
}

// start simulates the start of a container that writes text, and begins its log.
func (e *engine) start(id, text string) (path string) {
	e.t.Helper()
	dir := filepath.Join(e.from.DataRoot, "containers", id)
	e.must(os.MkdirAll(dir, 0o755))
	e.must(os.WriteFile(filepath.Join(dir, id+"-json.log"), []byte(text), 0o600))
	e.from.ID = id
	path, err := e.dir.Begin(web, e.from)
	e.must(err)
	return path
}

// end simulates the end of a container: the runtime calls End, then the engine deletes its files.
func (e *engine) end(id, path string) {
	e.t.Helper()
	e.must(End(path))
	e.must(os.RemoveAll(filepath.Join(e.from.DataRoot, "containers", id)))
}

func (e *engine) find(previous bool, text, id string) {
	e.t.Helper()
	path, gotID, err := e.dir.Find(web, previous)
	e.must(err)
	if got, err := os.ReadFile(path); err != nil || string(got) != text || gotID != id {
		e.t.Errorf("%s: %q of container %q, %v; want %q of %q", path, got, gotID, err, text, id)
	}
}

func TestRuns(t *testing.T) {
	e := newEngine(t)
	if _, _, err := e.dir.Find(web, false); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("before the first run: %v", err)
	}
	for run := range 4 {
		id := fmt.Sprint("c", run)
		path := e.start(id, id)
		e.find(false, id, id)
		if run > 0 {
			e.find(true, fmt.Sprint("c", run-1), "")
		} else if _, _, err := e.dir.Find(web, true); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("before the second run: %v", err)
		}
		e.end(id, path)
		e.find(false, id, "")
		// The path is the same as with a kubelet.
		if got, err := os.ReadFile(filepath.Join(string(e.dir), web, fmt.Sprint(run)+".log")); err != nil ||
			string(got) != id {
			t.Errorf("%q, %v", got, err)
		}
	}
	if files, err := filepath.Glob(filepath.Join(string(e.dir), web, "*.log")); err != nil || len(files) != 2 {
		t.Errorf("%v, %v", files, err)
	}
}

// The log contains what is written after End.
func TestLastWords(t *testing.T) {
	e := newEngine(t)
	path := e.start("c", "first\n")
	log, err := os.OpenFile(filepath.Join(e.from.DataRoot, "containers/c/c-json.log"), os.O_APPEND|os.O_WRONLY, 0)
	e.must(err)
	defer log.Close()
	e.must(End(path))
	_, err = log.WriteString("last\n")
	e.must(err)
	e.find(false, "first\nlast\n", "")
}

func TestStarted(t *testing.T) {
	e := newEngine(t)
	path := e.start("c", "")
	if e.dir.Started(web) {
		t.Error("a container that was only created counts as started")
	}
	e.must(Start(path))
	if !e.dir.Started(web) {
		t.Error("a container that was started does not count")
	}
}

func TestClean(t *testing.T) {
	e := newEngine(t)
	e.end("c", e.start("c", "words"))
	other := "default_p_6e8bc430/other"
	beside := e.from
	beside.Allocation += "-beside"
	e.must(os.Mkdir(beside.Allocation, 0o755))
	_, err := e.dir.Begin(other, beside)
	e.must(err)
	foreign := filepath.Join(string(e.dir), "default_q_1/c/0.log") // the log of a kubelet
	e.must(os.MkdirAll(filepath.Dir(foreign), 0o755))
	e.must(os.WriteFile(foreign, nil, 0o600))

	e.must(e.dir.Clean())
	e.find(false, "words", "")
	e.must(os.Remove(e.from.Allocation))
	e.must(e.dir.Clean())
	if _, _, err := e.dir.Find(web, false); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("after the removal of the allocation: %v", err)
	}
	if _, _, err := e.dir.Find(other, false); err != nil {
		t.Errorf("the other container: %v", err)
	}
	e.must(os.Remove(beside.Allocation))
	e.must(e.dir.Clean())
	left, _ := filepath.Glob(filepath.Join(string(e.dir), "*"))
	store, _ := filepath.Glob(filepath.Join(e.from.DataRoot, storeName, "*"))
	if _, err := os.Stat(foreign); err != nil || len(left) != 1 || len(store) != 0 {
		t.Errorf("left are %v and %v; a kubelet's: %v", left, store, err)
	}
}

// The name comes from the job, so a name that leads to another directory must fail.
// Log agents find the log of a VM without access to Nomad's directories.
func TestLogOfVM(t *testing.T) {
	e := newEngine(t)
	path, err := e.dir.Begin(web, Source{Allocation: e.from.Allocation})
	e.must(err)
	if actual, err := filepath.EvalSymlinks(path); actual != filepath.Join(string(e.dir), web, "0.log") {
		t.Errorf("got %s, %v", actual, err)
	}
	e.must(os.Remove(e.from.Allocation))
	e.must(e.dir.Clean())
	if left, err := os.ReadDir(string(e.dir)); err != nil || len(left) > 0 {
		t.Errorf("after the end of the allocation: got %v, %v", left, err)
	}
}

func TestNames(t *testing.T) {
	e := newEngine(t)
	for _, name := range []string{"", "web", "../web", "a_b_1/../..", "a_b_1/c/d", "a_b_1/", "a_../../b_1/c",
		"/a_b_1/c", "a_b_1/.."} {
		if path, err := e.dir.Begin(name, e.from); err == nil {
			t.Errorf("%q has a log at %s", name, path)
		}
		if path, _, err := e.dir.Find(name, false); err == nil || errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%q is looked for at %q, %v", name, path, err)
		}
	}
}
