//go:build !race

package imagevolume

import (
	"os"
	"strings"
	"testing"
)

// The race detector needs more memory than the limit.
func TestMemoryOfALayer(t *testing.T) {
	s := storeOf(t, zstdOf(27, 1), "a")
	err := s.Link(t.Context(), "usual", "a/v.image")
	if _, missing := os.Stat("a/v.image/zeros"); err != nil || missing != nil {
		t.Errorf("a window of 128 MiB: %v, %v", err, missing)
	}
	s = storeOf(t, zstdOf(29, 1), "a")
	if err := s.Link(t.Context(), "large", "a/v.image"); err == nil || !strings.Contains(err.Error(), "limit of 256 MiB") {
		t.Errorf("a window of 512 MiB: %v", err)
	}
}
