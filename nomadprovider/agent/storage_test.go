package agent

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
)

func TestStorage(t *testing.T) {
	need.Root(t) // for the locks of the machine
	a := &Agent{Allocations: filepath.Join(t.TempDir(), "alloc")}
	call := func(method, name string) int {
		w := httptest.NewRecorder()
		a.handler().ServeHTTP(w, httptest.NewRequest(method, agentapi.StoragePath+"?"+agentapi.VolumeParam+"="+name, nil))
		return w.Code
	}
	at := podfiles.Persistent(a.Allocations, "pvc-1")
	kept := filepath.Join(at, "kept")
	if code := call(http.MethodPut, "pvc-1"); code != http.StatusOK {
		t.Fatal(code)
	}
	if info, err := os.Stat(at); err != nil || info.Mode().Perm() != 0o777 {
		t.Fatalf("%v, %v", info, err)
	}
	if err := os.WriteFile(kept, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if code := call(http.MethodPut, "pvc-1"); code != http.StatusOK {
		t.Error(code)
	}
	if _, err := os.Stat(kept); err != nil {
		t.Errorf("a second request: %v", err)
	}
	for _, name := range []string{"", "..", "a%2Fb"} {
		if code := call(http.MethodDelete, name); code != http.StatusBadRequest {
			t.Errorf("%q: %d", name, code)
		}
	}
	for range 2 { // the second request has nothing to delete
		if code := call(http.MethodDelete, "pvc-1"); code != http.StatusOK {
			t.Error(code)
		}
	}
	if _, err := os.Stat(at); !os.IsNotExist(err) {
		t.Errorf("after the deletion: %v", err)
	}
}

// The files of a sized volume take no more of the client's disk, so disk pressure must not blame them.
func TestSizedVolumeCausesNoPressure(t *testing.T) {
	need.Root(t)
	need.File(t, "/dev/loop-control")
	need.Programs(t, "mkfs.ext4", "losetup")
	dir := t.TempDir()
	a := &Agent{Allocations: filepath.Join(dir, "alloc")}
	call := func(method, target, body string, want int) string {
		w := httptest.NewRecorder()
		if a.handler().ServeHTTP(w, httptest.NewRequest(method, target, strings.NewReader(body))); w.Code != want {
			t.Errorf("%s %s: %d %s", method, target, w.Code, w.Body)
		}
		return w.Body.String()
	}
	const sized = agentapi.SizedPath + "?" + agentapi.VolumeParam + "=sized&" + agentapi.SizeParam + "="
	defer call(http.MethodDelete, sized, "", http.StatusOK)
	call(http.MethodPut, sized+"0", "", http.StatusBadRequest)
	call(http.MethodPut, sized+"16777216", "", http.StatusOK)
	call(http.MethodPut, agentapi.StoragePath+"?"+agentapi.VolumeParam+"=plain", "", http.StatusOK)
	on, err := fileSystems(dir)
	if err != nil {
		t.Fatal(err)
	}
	request, _ := json.Marshal(agentapi.ClaimsRequest{Device: on[0].Device, Dirs: []string{"sized", "plain"}})
	got := call(http.MethodPost, agentapi.ClaimsPath, string(request), http.StatusOK)
	if !strings.Contains(got, "plain") || strings.Contains(got, "sized") {
		t.Errorf("the client's disk has the claims %s", got)
	}
}
