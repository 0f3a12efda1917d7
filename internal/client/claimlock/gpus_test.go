package claimlock

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestGPUHasOnePod(t *testing.T) {
	d := GPUDir(filepath.Join(t.TempDir(), "gpus"))
	if ids, err := d.HeldBy(t.Context(), "first"); ids != nil || err != nil {
		t.Fatalf("before the first lock: got %q, %v", ids, err)
	}
	first := Holder{Allocation: "first", Log: "ns_first_uid/c", Bundle: t.TempDir()}
	if _, err := d.Acquire(first, []string{"GPU-0", "GPU-1"}); err != nil {
		t.Fatal(err)
	}
	release, err := d.Acquire(holder("first", false), []string{"GPU-1"})
	if err != nil {
		t.Fatalf("another container of the pod: %v", err)
	}
	release()
	if _, err := d.Acquire(holder("third", false), []string{"GPU-3"}); err != nil {
		t.Errorf("another device: %v", err)
	}
	_, err = d.Acquire(holder("second", false), []string{"GPU-2", "GPU-1"})
	if !errors.Is(err, ErrBusy) || !strings.Contains(err.Error(), "GPU-1 is still in use by pod ns/first") {
		t.Errorf("another pod: %v", err)
	}
	if ids, err := d.HeldBy(t.Context(), "first"); !slices.Equal(ids, []string{"GPU-0", "GPU-1"}) {
		t.Errorf("got %q, %v", ids, err)
	}
	if err := os.Remove(first.Bundle); err != nil {
		t.Fatal(err)
	}
	if _, err := d.Acquire(holder("second", false), []string{"GPU-2", "GPU-1"}); err != nil {
		t.Errorf("after the end of the first pod: %v", err)
	}
}
