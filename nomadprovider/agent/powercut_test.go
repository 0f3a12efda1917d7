package agent

import (
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/logfiles"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/powercut"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// After a power cut, Nomad removes a container without a call of the runtime.
func TestLogOfRemovedContainer(t *testing.T) {
	m := newFixture(t)
	m.writeLog("stdout", "last words")
	m.setState("gone")
	m.must(os.RemoveAll(m.dir))
	if got := m.read(corev1.PodLogOptions{Follow: true}); got != "last words\n" {
		t.Errorf("got %q", got)
	}
	m.must(os.Remove(logfiles.Log(m.run).Kept())) // an earlier runtime has made no link
	if got := m.get(corev1.PodLogOptions{}).StatusCode; got != http.StatusNotFound {
		t.Errorf("a lost log has the status %d", got)
	}
}

func TestDamagedVMConfigIsWrittenAgain(t *testing.T) {
	powercut.Damages(t, func(t *testing.T, damage func(string)) {
		a := &Agent{Allocations: t.TempDir(), Log: hclog.NewNullLogger(), runs: &runs{}}
		at := filepath.Join(a.Allocations, "a", "vm", vmConfigFile)
		err := errors.Join(os.MkdirAll(filepath.Dir(at), 0o755), os.WriteFile(at, []byte(`{"host":true}`), 0o600))
		damage(at)
		// The VM has no log, so the agent stops after the file.
		_, _ = a.beginVM(t.Context(), pod{"a", true}, &agentapi.VM{Task: "vm"})
		var config vmConfig
		data, readErr := os.ReadFile(at)
		if err := errors.Join(err, readErr, json.Unmarshal(data, &config)); err != nil || config.Task != "vm" {
			t.Errorf("got %q (error: %v)", data, err)
		}
	})
}
