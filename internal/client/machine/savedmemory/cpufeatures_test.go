package savedmemory

import (
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
)

// The bits are those of Intel's and AMD's manuals.
func TestMissingFeatures(t *testing.T) {
	was := &monitor.CPU{Model: "a", Features: map[string]uint64{
		"1.0.ECX": 1<<28 | 1<<5 | 1, "7.0.EBX": 1<<31 | 1<<22 | 1<<5, "7.0.ECX": 1 << 16, "7.0.EDX": 1<<31 | 1<<24,
		"80000001.0.ECX": 1<<22 | 1<<2, "80000001.0.EDX": 1 << 27, "7.1.EAX": 1 << 4,
	}}
	is := &monitor.CPU{Model: "a", Features: map[string]uint64{"1.0.ECX": 1<<30 | 1}}
	const want = `vmx, avx, avx2, avx512vl, la57, amx-tile, ssbd, svm, topoext, rdtscp, bit 4 of CPUID "7.1.EAX"`
	if got := missingFeatures(was, is); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	was.Model, was.Features["7.1.EAX"] = "b", 1<<64-1
	if err := compareCPUs(was, is, true); err == nil || !strings.Contains(err.Error(), `was "b"`) ||
		!strings.Contains(err.Error(), "62 more") {
		t.Errorf("got %v, want both models, and a short list", err)
	}
}
