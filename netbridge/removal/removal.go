// Package removal decides when to remove entries that are missing from a list, such as a list in Consul. If few entries
// are missing, the caller can remove them at once. If many vanish together, or if the list may be incomplete, the
// source of the list may have lost its data. In that case, the caller must wait until the entries have been missing for
// a while.
package removal

import (
	"cmp"
	"slices"
	"time"
)

// DefaultHold is the default of [Guard.Hold].
const DefaultHold = 5 * time.Minute

// Guard delays removals when data loss is suspected. For example, if most node records vanish from Consul together, the
// routes to these nodes stay for a while. A Guard is not safe for concurrent use.
type Guard[K cmp.Ordered] struct {
	// Hold is how long Check delays the removal of a missing entry when it suspects data loss. 0 means
	// [DefaultHold].
	Hold time.Duration

	// missingSince records when an entry went missing, for each entry whose removal is delayed. An entry stays in the
	// map until it reappears in the store, or until Forget is called.
	missingSince map[K]time.Time
	doubtUntil   time.Time
}

// Doubt makes Check suspect data loss until the given time. Check then delays every removal, even of a single entry.
//
// Call Doubt after a failed or incomplete read of the entries. Their source, such as Consul, may have lost its data,
// and the entries may return one by one.
func (g *Guard[K]) Doubt(until time.Time) {
	if until.After(g.doubtUntil) {
		g.doubtUntil = until
	}
}

// Check divides the missing entries into those to remove now and those to keep for a while, both sorted. The parameter
// `total` counts all entries, including the missing ones. recheckAt is the earliest time at which a kept entry can be
// removed.
//
// If an entry comes back and vanishes again, its delay starts again.
func (g *Guard[K]) Check(now time.Time, missing []K, total int) (remove, hold []K, recheckAt time.Time) {
	// Suspect data loss if [Guard.Doubt] was called recently, or if most entries are missing. One missing entry does
	// not count as "most".
	suspicious := !now.After(g.doubtUntil) || len(missing) > 1 && 2*len(missing) > total
	missingSince := map[K]time.Time{}
	for _, k := range slices.Sorted(slices.Values(missing)) {
		since, held := g.missingSince[k]
		if !held {
			if !suspicious {
				remove = append(remove, k)
				continue
			}
			since = now
		}
		// Remember when the entry went missing, even if its delay is over. If the caller's removal fails, the next
		// Check must not start a new delay.
		missingSince[k] = since
		due := since.Add(cmp.Or(g.Hold, DefaultHold))
		if !due.After(now) {
			remove = append(remove, k)
			continue
		}
		hold = append(hold, k)
		if recheckAt.IsZero() || due.Before(recheckAt) {
			recheckAt = due
		}
	}
	g.missingSince = missingSince
	return remove, hold, recheckAt
}

// Forget clears the delays of the given entries. Call it after removing them. If such an entry returns and vanishes
// again, Check treats it as newly missing.
func (g *Guard[K]) Forget(removed []K) {
	for _, k := range removed {
		delete(g.missingSince, k)
	}
}
