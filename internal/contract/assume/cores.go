package assume

import (
	"cmp"
	"path"
)

// SharedCores returns the cgroups whose cpuset can have the cores that no task has reserved. The first one that exists
// counts. The paths begin where the cgroups are mounted. parent is NOMAD_PARENT_CGROUP of a task without reserved
// cores, whose allocation and name follow.
//
// The first two are those of Nomad 1.7 and later, with cgroup v2 and v1. Those of an earlier version can be left over.
func SharedCores(parent, allocation, task string) []string {
	return []string{
		"nomad.slice/share.slice",
		"cpuset/nomad/share",
		path.Join(cmp.Or(parent, "nomad.slice"), allocation+"."+task+".scope"),
		path.Join("cpuset", cmp.Or(parent, "nomad"), "shared"),
	}
}
