package reservation

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/annotations"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// WithWrites returns the holder with how its pod writes. The pod must have the annotations that it was admitted with.
// An ephemeral container counts from the moment that it is in the spec, until it has ended.
func (h Holder) WithWrites(pod *corev1.Pod, ownKernel bool) Holder {
	if h.VM {
		return h
	}
	mounted := map[string]bool{}
	add := func(mounts []corev1.VolumeMount) {
		for _, m := range mounts {
			mounted[m.Name] = mounted[m.Name] || !m.ReadOnly
		}
	}
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		add(c.VolumeMounts)
	}
	for _, c := range pod.Spec.EphemeralContainers {
		if translate.EphemeralStatus(pod, c.Name).State.Terminated == nil {
			add(c.VolumeMounts)
		}
	}
	named, written, separate := annotations.Separate(pod.Annotations), map[string]bool{}, map[string]bool{}
	for _, v := range pod.Spec.Volumes {
		claim, readOnly := translate.ClaimName(pod, &v), v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ReadOnly
		written[claim], separate[claim] = written[claim] || mounted[v.Name] && !readOnly, separate[claim] || named(v.Name)
	}
	h.OwnKernel, h.Uses = h.OwnKernel || ownKernel, slices.Clone(h.Uses)
	for i := range h.Uses {
		if u := &h.Uses[i]; u.Claim != "" && !u.ReadOnly {
			u.Unwritten, u.Separate = !written[u.Claim], separate[u.Claim]
		}
	}
	return h
}

// needsLocks reports whether the pod may write to the files of other writers.
func (u Use) needsLocks() bool { return !u.ReadOnly && !u.Unwritten && !u.Separate }

// SetWrites follows the ephemeral containers of a pod that runs. If they must not write to a claim that the pod only
// reads, nothing changes. changed is true if the ledger has another reservation now.
func (l *Ledger) SetWrites(pod *corev1.Pod, ownKernel bool) (v Verdict, changed bool) {
	plain := *pod
	plain.Spec.EphemeralContainers = nil
	l.change(func() bool {
		old := l.holders[pod.UID]
		h, without := old.WithWrites(pod, ownKernel), old.WithWrites(&plain, ownKernel)
		added := h
		added.Uses = slices.DeleteFunc(slices.Clone(h.Uses), func(u Use) bool { return slices.Contains(without.Uses, u) })
		others := slices.DeleteFunc(l.othersLocked(added), func(other Holder) bool {
			return !slices.ContainsFunc(added.Uses, func(u Use) bool { return lacksLocks(added, u, other) })
		})
		if len(others) > 0 {
			v = judge(added, others)
		} else if changed = !slices.Equal(h.Uses, old.Uses); changed {
			l.holders[pod.UID] = h
		}
		return changed
	})
	return v, changed
}

// lacksLocks reports whether a use of h and another pod would write to one volume from two kernels.
func lacksLocks(h Holder, u Use, other Holder) bool {
	return (h.OwnKernel || other.OwnKernel) && u.needsLocks() &&
		slices.ContainsFunc(other.Uses, func(o Use) bool { return o.needsLocks() && sameVolume(h, u, other, o) })
}
