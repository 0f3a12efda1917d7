package podruntime

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

// make test-host shows the effect of the properties.
func TestScopeProperties(t *testing.T) {
	const scope = "nomad.slice:docker:1"
	for _, c := range []struct {
		name, path, access string
		swap               int
		cgroup2, hasPolicy bool
		want               string
	}{
		{"systemd", scope, "ro", 9, true, true, "CollectMode MemorySwapMax OOMPolicy other"},
		{"old systemd", scope, "ro", 9, true, false, "MemorySwapMax other"},
		{"privileged", scope, "rw", 9, true, true, "MemorySwapMax other"},
		{"no swap limit", scope, "ro", -1, true, true, "CollectMode OOMPolicy other"},
		{"cgroupfs", "/docker/1", "ro", 9, true, true, "other"},
		{"cgroup v1", scope, "ro", 9, false, true, "other"},
	} {
		spec := object{"annotations": []byte(`{"other":"x"}`), "linux": fmt.Appendf(nil, `{"cgroupsPath":%q,
			"resources":{"memory":{"limit":9,"swap":%d},"unified":{"memory.oom.group":"1"}}}`, c.path, c.swap)}
		mounts := []mount{{Type: "tmpfs"}, {Type: "cgroup", Options: []string{c.access}}}
		h := host{cgroup2: c.cgroup2}
		if err := h.setScopeProperties(spec, mounts, func() bool { return c.hasPolicy }); err != nil {
			t.Fatal(err)
		}
		var all map[string]string
		err := spec.get("annotations", &all)
		got := strings.ReplaceAll(strings.Join(slices.Sorted(maps.Keys(all)), " "), scopeProperty, "")
		if got != c.want || err != nil {
			t.Errorf("%s: got %q (error: %v), want %q", c.name, got, err, c.want)
		}
	}
}

func TestVolumeWritesCgroups(t *testing.T) {
	for source, want := range map[string]bool{
		"/": true, "/sys": true, cgroupRoot: true, cgroupRoot + "/a": true, cgroupRoot + "s": false, "/data": false,
	} {
		if got := bind(source, "/v", false).writesCgroups(); got != want || bind(source, "/v", true).writesCgroups() {
			t.Errorf("%s: got %v, want %v, and false if it is read-only", source, got, want)
		}
	}
}
