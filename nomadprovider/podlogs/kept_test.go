package podlogs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/keptlogs"
)

var webPod = keptlogs.Pod{Cluster: "c", Namespace: "default", Name: "p", UID: "6e8bc430", Allocation: "a1"}

func (e *engine) ask(r keptlogs.Request) keptlogs.Answer {
	e.t.Helper()
	a, err := e.dir.Keep(filepath.Dir(e.from.Allocation), r)
	e.must(err)
	return a
}

func (e *engine) wantNothing() {
	e.t.Helper()
	for _, dir := range []string{string(e.dir), filepath.Join(e.from.DataRoot, storeName)} {
		if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
			e.t.Errorf("%s has %v (error: %v)", dir, left, err)
		}
	}
}

func TestLogsGoWithTheirPod(t *testing.T) {
	e := newEngine(t)
	e.ask(keptlogs.Request{Keep: []keptlogs.Pod{webPod, {Cluster: "other", UID: "1"}}})
	e.end("a", e.start("a", "first"))
	e.end("b", e.start("b", "second"))
	release := keptlogs.Request{Release: []types.UID{webPod.UID}, List: "c"}
	a := e.ask(release)
	if !slices.Equal(a.Left[webPod.UID], []string{"a1"}) || !slices.Equal(a.Pods, []keptlogs.Pod{webPod}) {
		t.Errorf("while the allocation exists: got %+v", a)
	}
	e.must(errors.Join(os.Remove(e.from.Allocation), e.dir.Clean()))
	e.find(true, "first", "")
	e.find(false, "second", "")
	if a := e.ask(release); len(a.Left)+len(a.Pods) > 0 {
		t.Errorf("after the allocation: got %+v", a)
	}
	e.wantNothing()
	if a := e.ask(keptlogs.Request{List: "other"}); len(a.Pods) != 1 {
		t.Errorf("the other cluster has %+v", a)
	}
	if _, err := e.dir.Keep(filepath.Dir(e.from.Allocation), keptlogs.Request{Release: []types.UID{".."}}); err == nil {
		t.Error("a path counts as a UID")
	}
}

func TestReleaseCluster(t *testing.T) {
	e := newEngine(t)
	allocations := filepath.Dir(e.from.Allocation)
	e.ask(keptlogs.Request{Keep: []keptlogs.Pod{webPod, {Cluster: "other", UID: "1"}}})
	e.end("a", e.start("a", "words"))
	e.must(errors.Join(os.Remove(e.from.Allocation), e.dir.ReleaseCluster(allocations, "other")))
	e.find(false, "words", "")
	e.must(e.dir.ReleaseCluster(allocations, "c"))
	e.wantNothing()
	if left, err := os.ReadDir(marksDir(allocations)); err != nil || len(left) > 0 {
		t.Errorf("the marks %v are left (error: %v)", left, err)
	}
}

func TestReclaim(t *testing.T) {
	e := newEngine(t)
	e.ask(keptlogs.Request{Keep: []keptlogs.Pod{webPod}})
	e.end("a", e.start("a", "words"))
	e.must(errors.Join(e.dir.Reclaim(""), os.Remove(e.from.Allocation), e.dir.Reclaim("/of/another/client")))
	e.find(false, "words", "")
	e.must(e.dir.Reclaim(filepath.Dir(e.from.Allocation)))
	e.wantNothing()
}

func TestLongestNames(t *testing.T) {
	e := newEngine(t)
	const uid = "6e8bc430-9c3a-11d9-9669-0800200c9a66"
	namespace, container := strings.Repeat("n", 63), strings.Repeat("c", 63)
	for length, inPath := range map[int]int{154: 154, 155: 154, 253: 154} {
		name := namespace + "_" + strings.Repeat("p", length) + "_" + uid + "/" + container
		e.from.ID = "c"
		path, err := e.dir.Begin(name, e.from)
		e.must(errors.Join(err, Start(path)))
		found, id, err := e.dir.Find(name, false)
		want := filepath.Join(string(e.dir), namespace+"_"+strings.Repeat("p", inPath)+"_"+uid, container)
		if err != nil || id != "c" || filepath.Dir(found) != want || !e.dir.Started(name) {
			t.Errorf("%d characters: got %s of %q (error: %v)", length, found, id, err)
		}
	}
	e.must(os.Remove(e.from.Allocation))
	e.ask(keptlogs.Request{Release: []types.UID{uid}})
	e.wantNothing()
}

// The runs of a container can have different log drivers, and the copy of a log is no further run.
func TestLocalDriver(t *testing.T) {
	e := newEngine(t)
	e.end("json", e.start("json", "json"))
	for i, id := range []string{"a", "b", "c"} {
		local := assume.LocalLog(e.from.DataRoot, id)
		e.must(errors.Join(os.MkdirAll(filepath.Dir(local), 0o700), os.WriteFile(local, []byte(id), 0o600)))
		e.from.ID = id
		path, err := e.dir.Begin(web, e.from)
		e.must(errors.Join(err, os.WriteFile(file(filepath.Dir(path), Number(path)), []byte("copy"), 0o600)))
		e.find(false, id, id)
		e.find(true, []string{"json", "a", "b"}[i], "")
		e.end(id, path)
		e.find(false, id, "")
	}
	if _, err := os.Stat(file(e.dir.Path(web), 1)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the copy of a deleted log has the error %v", err)
	}
}
