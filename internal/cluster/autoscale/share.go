package autoscale

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// This file keeps the pods of one namespace, and those that never run, from deciding the number of clients.

// inTurns sorts waiting pods so that the namespaces get equal parts of the limits. Within a namespace, it keeps the
// order. Between them, priorities do not count, because any author can choose one.
func inTurns(loads []*load, client *size) []*load {
	asked, upTo := map[string]float64{}, make(map[*load]float64, len(loads))
	for _, l := range loads {
		shape := l.size.shape(client)
		asked[l.pod.Namespace] += max(slices.Max(shape[:]), 1/float64(max(1, client.pods)))
		upTo[l] = asked[l.pod.Namespace]
	}
	slices.SortStableFunc(loads, func(a, b *load) int { return cmp.Compare(upTo[a], upTo[b]) })
	return loads
}

const (
	// unusedAfter is how long a pod may leave an empty client unused.
	unusedAfter = 5 * time.Minute
	// unusedPause is when such a pod counts again, after the last empty client. That client may have been the fault.
	unusedPause = 30 * time.Minute
)

// unused follows a pod that waits although there is an empty client for it.
type unused struct {
	since, ignoredUntil time.Time
	progress            progress
}

// progress is how far a waiting pod has come.
type progress struct{ bound, hasJob bool }

// observe records whether the pod counts for a client that is present and empty.
func (u *unused) observe(now time.Time, hasClient bool) {
	if u.since = cmp.Or(u.since, now); !hasClient {
		u.since = time.Time{}
	}
}

// refusal returns why the pod does not count at the moment, or "".
func (u *unused) refusal(pod *corev1.Pod, now time.Time, anyEmpty bool) string {
	placed := func(c corev1.PodCondition) bool { return c.Type == translate.ConditionPlaced }
	if p := (progress{pod.Spec.NodeName != "", slices.ContainsFunc(pod.Status.Conditions, placed)}); p != u.progress {
		*u = unused{progress: p}
	}
	if anyEmpty && (!u.ignoredUntil.IsZero() || !u.since.IsZero() && now.Sub(u.since) >= unusedAfter) {
		u.since, u.ignoredUntil = time.Time{}, now.Add(unusedPause)
	}
	if !now.Before(u.ignoredUntil) {
		u.ignoredUntil = time.Time{}
		return ""
	}
	return fmt.Sprintf("the pod has left an empty client unused for %.0f minutes: "+
		"see its other events, and create it again", unusedAfter.Minutes())
}
