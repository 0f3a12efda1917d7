package agent

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podfs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podlogs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// withPods returns an agent that has a pod in each namespace, and their allocations.
func withPods(t *testing.T, namespaces ...string) (*Agent, map[string]string) {
	log, allocations := hclog.NewNullLogger(), map[string]string{}
	a := &Agent{Log: log, Allocations: filepath.Join(t.TempDir(), "alloc")}
	a.runs = newRuns(podruns.Dir(t.TempDir()), a.Allocations, &fixture{}, log)
	for i, namespace := range namespaces {
		allocations[namespace] = fmt.Sprintf("%08d-0000-0000-0000-%012d", i, os.Getpid())
		a.runs.update(agentapi.ContainerName(allocations[namespace], "c"), func(c *podContainer) {
			c.Log, c.Allocation = namespace+"_p_"+fmt.Sprint(i)+"/c", filepath.Join(a.Allocations, allocations[namespace])
		})
	}
	return a, allocations
}

// A volume without room keeps its files, and the token after it is renewed. Files that stay need no room.
func TestVolumeAboveTheShare(t *testing.T) {
	need.Root(t)
	root := t.TempDir()
	if err := unix.Mount("run", root, "tmpfs", 0, ""); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Unmount(root, unix.MNT_DETACH) }()
	a, _ := withPods(t)
	a.shares().files = podfs.New(root, 4<<20)
	send := func(namespace, large, token string) error {
		var list bytes.Buffer
		for _, e := range []agentapi.Entry{
			{Container: &inputs.Container{Task: "c", Log: namespace + "_p_1/c"}},
			{Volume: "large"}, file("same", "s"), file("f", strings.Repeat(large, 1<<19)), file("last", "l"),
			{Volume: "token"}, file("same", "s"), file("t", token), {End: true},
		} {
			_ = json.NewEncoder(&list).Encode(e) // a buffer takes all
		}
		return a.write(t.Context(), pod{allocation: namespace}, &list)
	}
	if err := errors.Join(send("a", "1111", "one"), send("a", "1111", "two"), send("b", "1", "one")); err != nil {
		t.Fatal(err)
	}
	err := send("a", "2222", "three")
	large, token := visible(t, root+"/a/large"), visible(t, root+"/a/token")
	if !errors.Is(err, podfs.ErrFull) || !strings.HasSuffix(large, "1 last=l same=s") || token != "same=s t=three" {
		t.Errorf("got %v, %.20q and %q", err, large, token)
	}
}

func TestLongEntry(t *testing.T) {
	err := write(t, agentapi.Entry{Container: &inputs.Container{Env: []string{strings.Repeat("\x01", maxEntry/5)}}})
	if err == nil || !strings.Contains(err.Error(), "exceed 16 MiB") {
		t.Errorf("got %v", err)
	}
}

func TestShareOfSessions(t *testing.T) {
	a, allocations := withPods(t, "busy", "other")
	s := a.shares()
	release, _ := s.sessions.slots.TryAcquire("busy", s.sessions.each)
	defer release()
	for namespace, allocation := range allocations {
		container := "?" + agentapi.ContainerQuery(agentapi.ContainerName(allocation, "c")).Encode()
		for _, target := range []string{
			agentapi.ExecPath + container, agentapi.AttachPath + container,
			agentapi.PortForwardPath + "?host=true&" + agentapi.AllocationParam + "=" + allocation,
		} {
			a.Docker = a.runs.Docker
			w := httptest.NewRecorder()
			a.handler().ServeHTTP(w, httptest.NewRequest(http.MethodPost, target, nil))
			if (w.Code == http.StatusTooManyRequests) != (namespace == "busy") {
				t.Errorf("%s: %s has the answer %d: %s", namespace, target, w.Code, w.Body)
			}
		}
	}
}

func TestShareOfLogs(t *testing.T) {
	a := &Agent{Logs: podlogs.Dir(t.TempDir())}
	if _, err := a.Logs.Begin(name, podlogs.Source{Allocation: t.TempDir()}); err != nil {
		t.Fatal(err)
	}
	s := a.shares()
	for _, c := range []struct {
		busy string
		want int
	}{{"other", http.StatusOK}, {"default", http.StatusTooManyRequests}} {
		s.streams.slots.TryAcquire(c.busy, s.streams.each)
		w := httptest.NewRecorder()
		a.serveLog(w, httptest.NewRequest(http.MethodPost, "/", strings.NewReader(fmt.Sprintf(`{"name": %q}`, name))))
		if w.Code != c.want {
			t.Errorf("while %s is busy: got %d, %s", c.busy, w.Code, w.Body)
		}
	}
}

func TestShareOfEvents(t *testing.T) {
	a, _ := withPods(t)
	s := newSubscriber()
	a.runs.subscribers[s] = true
	for range 3 * namespaceEvents {
		a.runs.publish(agentapi.Change{Log: "busy_p_1/c"})
	}
	a.runs.publish(agentapi.Change{Log: "other_p_2/c"})
	if len(s.waiting) != namespaceEvents+1 {
		t.Errorf("%d changes wait", len(s.waiting))
	}
}

// An image volume counts when the disk is short, but not for the pod's limit.
func TestImageVolumeInAnEviction(t *testing.T) {
	need.Root(t)
	a, allocations := withPods(t, "n")
	link, image := inputsOf(allocations["n"]).ImageVolume("v"), t.TempDir()
	defer os.RemoveAll(podfiles.Dir(allocations["n"]))
	if err := errors.Join(os.MkdirAll(filepath.Dir(link), 0o700), os.Symlink(image, link),
		os.WriteFile(image+"/f", bytes.Repeat([]byte("x"), 1<<20), 0o600)); err != nil {
		t.Fatal(err)
	}
	mib := func(all map[string]agentapi.DiskUsage) (n int64) {
		for _, amount := range all[agentapi.ContainerName(allocations["n"], "c")].Pod {
			n += amount.Bytes
		}
		return n >> 20
	}
	short, limited := a.runs.measureAll(t.Context()), a.runs.measure(t.Context(), "0", a.runs.byPod()["0"], nil)
	if mib(short) != 1 || mib(limited) != 0 {
		t.Errorf("got %+v for an eviction, and %+v for the limit", short, limited)
	}
}
