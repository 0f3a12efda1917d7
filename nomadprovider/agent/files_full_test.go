package agent

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/client"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podfs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
)

// smallAgent has 4 MiB for the files of all pods, so 3 MiB for a namespace.
func smallAgent(t *testing.T) (a *Agent, root, allocation string) {
	need.Root(t)
	root = t.TempDir()
	if err := unix.Mount("run", root, "tmpfs", 0, ""); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(root, unix.MNT_DETACH) })
	a, allocations := withPods(t, "n")
	a.shares().files = podfs.New(root, 4<<20)
	return a, root, allocations["n"]
}

// podList returns a list with the volume "conf", and then the volume of a service account.
func podList(namespace, token string, before ...agentapi.Entry) *bytes.Buffer {
	var list bytes.Buffer
	entries := append([]agentapi.Entry{{Container: &inputs.Container{Task: "c", Log: namespace + "_p_1/c"}}}, before...)
	for _, e := range append(entries, agentapi.Entry{Volume: "api"},
		file("ca.crt", "c"), file("namespace", "n"), file("token", token), agentapi.Entry{End: true}) {
		_ = json.NewEncoder(&list).Encode(e) // a buffer takes all
	}
	return &list
}

var confVolume = agentapi.Entry{Volume: "conf"}

func kibFile(name, char string, kib int) agentapi.Entry {
	return file(name, strings.Repeat(char, kib<<10))
}

func wantNewToken(t *testing.T, dir string, err error) {
	t.Helper()
	if got, _ := os.ReadFile(dir + "/api/token"); string(got) != "new" {
		t.Errorf("the token is %q: %v", got, err)
	}
}

// Other namespaces have used up the memory. A small pod of a third one must still get its tokens.
func TestTokenOfSmallPod(t *testing.T) {
	a, root, _ := smallAgent(t)
	send := func(namespace, token string, kib int) error {
		return a.write(t.Context(), pod{allocation: namespace}, podList(namespace, token, confVolume, kibFile("f", "x", kib)))
	}
	if err := errors.Join(send("small", "old", 88), send("a", "old", 3000), send("b", "old", 950)); err != nil {
		t.Fatal(err)
	}
	wantNewToken(t, root+"/small", send("small", "new", 88))
}

// A key is deleted from a ConfigMap for whose second version there is no room. The volumes after it must go on.
func TestTokenAfterDeletedKey(t *testing.T) {
	a, root, id := smallAgent(t)
	big := kibFile("big", "x", 2000)
	if err := a.write(t.Context(), pod{allocation: id}, podList("n", "old", confVolume, big, file("z", "z"))); err != nil {
		t.Fatal(err)
	}
	wantNewToken(t, filepath.Join(root, id), a.write(t.Context(), pod{allocation: id}, podList("n", "new", confVolume, big)))
}

// While one volume has no room, the agent must still act on new inputs: kubectl debug, set image and resize.
func TestInputsBesideFullVolume(t *testing.T) {
	a, root, id := smallAgent(t)
	docker, err := client.New(client.WithHost("unix://" + t.TempDir() + "/none"))
	a.runs.Docker, a.runs.Images.Docker = docker, docker
	defer os.Remove(podfiles.Dir(id))
	if err := errors.Join(err, os.MkdirAll(podfiles.Root, 0o700), os.Symlink(filepath.Join(root, id), podfiles.Dir(id)),
		a.write(t.Context(), pod{allocation: id}, podList("n", "old", confVolume, kibFile("f", "x", 2000)))); err != nil {
		t.Fatal(err)
	}
	debug := agentapi.Entry{Container: &inputs.Container{Task: "debug", Log: "n_p_1/debug", Ephemeral: true}}
	w := httptest.NewRecorder()
	a.writeVolumes(w, httptest.NewRequest(http.MethodPut, "/?"+agentapi.AllocationParam+"="+id,
		podList("n", "old", debug, confVolume, kibFile("f", "y", 2000))))
	_, err = inputsOf(id).Read("debug")
	a.runs.mu.Lock()
	defer a.runs.mu.Unlock()
	if err != nil || a.runs.containers[agentapi.ContainerName(id, "debug")] == nil {
		t.Errorf("the agent ignores the debug container (error of reading its inputs: %v): %.60s", err, w.Body)
	}
}

// A new key has the name of a mount point that the runtime has made.
func TestKeyAtMountPoint(t *testing.T) {
	dir := t.TempDir()
	send := func(token string, keys ...agentapi.Entry) error {
		return (&writer{root: dir}).write(t.Context(), podList("n", token, append([]agentapi.Entry{confVolume}, keys...)...))
	}
	if err := errors.Join(send("old"), os.Mkdir(dir+"/conf/certs", 0o755)); err != nil {
		t.Fatal(err)
	}
	wantNewToken(t, dir, send("new", file("certs", "c")))
}
