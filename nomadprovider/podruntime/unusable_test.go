package podruntime

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// A failed start would be final for a pod that does not restart, although the disk may only be late.
func TestContainerAwaitsMissingVolume(t *testing.T) {
	allocations := filepath.Join(t.TempDir(), "alloc")
	mounts := []mount{bind(filepath.Join(allocations, "a", "task", "local"), assume.LocalMount, false)}
	want := &runtimespec.Container{Volumes: map[string]runtimespec.Volume{
		"/data": {Name: "pvc-1", Kind: runtimespec.VolumePersistent},
	}}
	if err := unusableClaim(want, nil, mounts); err == nil || !strings.Contains(err.Error(), "volume list") {
		t.Errorf("without the volume: got %v", err)
	}
	if err := os.MkdirAll(podfiles.Persistent(allocations, "pvc-1"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := unusableClaim(want, nil, mounts); err != nil {
		t.Errorf("with the volume: got %v", err)
	}
}
