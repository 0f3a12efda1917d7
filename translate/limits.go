package translate

import (
	"cmp"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/annotations"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/limits"
)

// usage counts what has been derived from a pod.
type usage struct {
	variables        expander
	files, taskBytes int
	bundleBytes      int
	regexps          regexpSize
}

// within rejects a field and returns false if n is above a limit.
func (b *builder) within(field string, limit limits.Limit, n int) bool {
	err := limit.Check(n)
	if err != nil {
		b.reject(field, "%v", err)
	}
	return err == nil
}

// checkSize returns false if the pod itself is above a limit.
func (b *builder) checkSize() bool {
	stored := 0
	for name, value := range annotations.Fixed.Of(b.pod.Annotations) {
		stored += len(name) + len(value)
	}
	spec, tokens := &b.pod.Spec, 0
	for _, v := range spec.Volumes {
		for _, s := range firstSet(v.Projected).Sources {
			if s.ServiceAccountToken != nil {
				tokens++
			}
		}
	}
	return b.within("spec.containers", limits.Containers, len(spec.InitContainers)+len(spec.Containers)) &&
		b.within("spec.volumes", limits.Volumes, len(spec.Volumes)) && b.within("spec.volumes", limits.Tokens, tokens) &&
		b.within("metadata.annotations", limits.AnnotationBytes, stored) && b.checkDirectories()
}

// roomForFiles counts files before they are added to a volume. It returns false if they are too many.
func (b *builder) roomForFiles(v *volume, n int) bool {
	switch err := limits.Files.Check(b.used.files + n); {
	case err == nil:
		b.used.files += n
		return true
	case b.admitted:
		b.addMissing("volume %s: %v", v.Name, err)
	default:
		b.reject(v.field, "%v", err)
	}
	return false
}

// checkTask counts a finished task. It returns false if the pod is now above a limit.
func (b *builder) checkTask(c *container) bool {
	if err := b.used.variables.err; err != nil {
		b.reject(c.path, "%v", err)
		return false
	}
	b.used.taskBytes += len(asJSON(c.config))
	for _, value := range c.task.Env {
		b.used.taskBytes += len(value)
	}
	return b.within(c.path, limits.JobBytes, b.used.taskBytes)
}

// An expander expands the variables of one pod. Once they are above a limit, err is set, and all results are empty.
type expander struct {
	bytes, parts int
	err          error
}

// count counts bytes and parts, and reports whether they are within the limits.
func (x *expander) count(bytes, parts int) bool {
	if x.err == nil {
		x.bytes, x.parts = x.bytes+bytes, x.parts+parts
		x.err = cmp.Or(limits.VariableBytes.Check(x.bytes), limits.VariableParts.Check(x.parts))
	}
	return x.err == nil
}

// countText is [expander.count] for a copy of t.
func (x *expander) countText(t text) bool {
	return !slices.ContainsFunc(t, func(s segment) bool { return !x.count(len(s.lit)+len(s.env), 1) })
}
