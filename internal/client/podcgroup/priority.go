package podcgroup

import (
	"context"
	"fmt"
	"math"
	"os/exec"
	"slices"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// The kernel's range of CPU shares.
const minShares, maxShares = 2, 1 << 18

// weight converts CPU shares for cgroup v2. It does so like the client's runc, because the containers beside a cgroup
// have their weights from it.
func weight(shares int) int {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	out, _ := exec.CommandContext(ctx, "runc", "--version").Output() // without runc, there are no containers
	return weightOf(string(out), shares)
}

// weightOf is [weight] for the output of runc --version. From 1.3.2 on, runc maps the default of 1,024 shares to the
// default weight of 100 (ConvertCPUSharesToCgroupV2Value in opencontainers/cgroups).
func weightOf(runc string, shares int) int {
	v := make([]int, 3)
	_, _ = fmt.Sscanf(runc, "runc version %d.%d.%d", &v[0], &v[1], &v[2]) // an unknown version counts as old
	shares = min(max(shares, minShares), maxShares)
	if slices.Compare(v, []int{1, 3, 2}) < 0 || shares == minShares || shares == maxShares {
		return 1 + (shares-minShares)*9999/(maxShares-minShares)
	}
	l := math.Log2(float64(shares))
	return int(math.Ceil(math.Pow(10, (l*l+125*l)/612-7.0/34)))
}

// OOMScore returns the kubelet's OOM score adjustment on a machine with the given bytes of memory
// (pkg/kubelet/qos/policy.go).
func OOMScore(r *runtimespec.Resources, memory int64) int {
	switch r.Class {
	case runtimespec.Guaranteed:
		return -997
	case runtimespec.BestEffort:
		return 1000
	}
	return int(min(max(1000-1000*min(r.MemoryRequest, memory)/memory, 3), 999))
}
