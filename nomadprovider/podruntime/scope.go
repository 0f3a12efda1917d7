package podruntime

import (
	"errors"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podcgroup"
)

// With Docker's cgroup driver systemd, a container is a scope. systemd writes the scope's properties into the cgroup
// again at any time, for example when another container starts. That undoes the values that runc has only written to
// the files: no swap, and the OOM kill of all processes.

// scopeProperty begins the annotations that runc passes to systemd. Their values are GVariants.
const scopeProperty = "org.systemd.property."

// setScopeProperties makes these values properties of the scope. It calls hasOOMPolicy only if the answer matters.
func (h host) setScopeProperties(spec object, mounts []mount, hasOOMPolicy func() bool) error {
	var linux struct {
		CgroupsPath string
		Resources   struct {
			Memory  struct{ Limit, Swap int64 }
			Unified map[string]string
		}
	}
	annotations := map[string]string{}
	err := errors.Join(spec.get("linux", &linux), spec.get("annotations", &annotations))
	if err != nil || !h.cgroup2 || !strings.Contains(linux.CgroupsPath, ":") {
		return err
	}
	if m := linux.Resources.Memory; m.Limit > 0 && m.Swap == m.Limit { // Swap includes the memory
		annotations[scopeProperty+"MemorySwapMax"] = "uint64 0"
	}
	// systemd would also end a container for an OOM kill in a cgroup that the container has created.
	nests := slices.ContainsFunc(mounts, mount.writesCgroups)
	if linux.Resources.Unified["memory.oom.group"] == "1" && !nests && hasOOMPolicy() {
		annotations[scopeProperty+"OOMPolicy"] = "'kill'"
		annotations[scopeProperty+"CollectMode"] = "'inactive-or-failed'" // or the failed scope can stay
	}
	return spec.set("annotations", annotations)
}

// writesCgroups reports whether a mount of Docker lets a container create cgroups.
func (m mount) writesCgroups() bool {
	source, root := strings.TrimSuffix(m.Source, "/")+"/", cgroupRoot+"/"
	overlaps := m.isBind() && (strings.HasPrefix(source, root) || strings.HasPrefix(root, source))
	return (m.Type == "cgroup" || overlaps) && !m.readOnly()
}

// hasOOMPolicy asks systemd. Without an answer, the container still starts.
func (c *call) hasOOMPolicy() bool {
	has, err := podcgroup.ScopesHaveOOMPolicy()
	c.warn(err)
	return has
}
