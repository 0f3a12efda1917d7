package e2e

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// Also without KVM, the guest has a CPU of the level x86-64-v2, which RHEL 9 requires.
//
//test:lane e2e-long
func TestVirtualMachineCPUModel(t *testing.T) {
	t.Parallel()
	p := await(t, kube, create(t, kube, namespace(t, kube), vmPod("cpu")), 3*time.Minute, "ready", ready)
	out, errOut, _ := execIn(t, p, "c", nil, "cat", "/proc/cpuinfo")
	for _, flag := range []string{"cx16", "lahf_lm", "popcnt", "ssse3", "sse4_1", "sse4_2"} {
		if !slices.Contains(strings.Fields(out), flag) {
			t.Fatalf("the CPU lacks %s: %s%s", flag, out, errOut)
		}
	}
}
