package vmabilities

import (
	"os"
	"slices"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
)

// procfs has no direct I/O.
func TestDirectIO(t *testing.T) {
	dir := t.TempDir()
	found := Find(t.Context(), "/proc/self", dir+"/not/yet")
	left, _ := os.ReadDir(dir)
	if slices.Contains(found, vmdefinition.DirectAllocations) || len(left) > 0 ||
		slices.Contains(found, vmdefinition.DirectVolumes) != hasDirectIO(dir) {
		t.Errorf("got %v, and the files %v", found, left)
	}
}
