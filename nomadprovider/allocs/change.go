package allocs

import "k8s.io/apimachinery/pkg/types"

// A change edits the entry of a job, and reports whether the pod must learn of that. An entry without the ID of a job
// is one that the cache lacks. So late events about the allocations of a deleted job have no effect.
//
// A change can be applied twice: when its event arrives, and after the list that was running then.
type change struct {
	key  jobKey
	edit func(*Entry) bool
}

// deletion removes a job, unless it has changed at the index or later.
func deletion(k jobKey, index uint64) change {
	return change{k, func(e *Entry) bool {
		if e.Job.ModifyIndex >= index {
			return false
		}
		*e = Entry{}
		return true
	}}
}

func (c *Cache) apply(one change) { c.applyAll(func() []change { return []change{one} }) }

// applyAll calls plan with the lock. Readers see all of its changes or none.
func (c *Cache) applyAll(plan func() []change) {
	var changed []types.UID
	c.mu.Lock()
	for _, ch := range plan() {
		if c.applyLocked(ch) {
			changed = append(changed, ch.key.uid)
		}
	}
	c.mu.Unlock()
	for _, uid := range changed {
		c.notify(uid)
	}
}

func (c *Cache) applyLocked(ch change) (changed bool) {
	k := ch.key
	e, had := c.jobs[k.uid][k.ephemeral]
	if !had {
		e = &Entry{}
	}
	if changed = ch.edit(e); e.Job.ID == "" {
		if delete(c.jobs[k.uid], k.ephemeral); len(c.jobs[k.uid]) == 0 {
			delete(c.jobs, k.uid)
		}
		return had
	}
	if c.jobs[k.uid] == nil {
		c.jobs[k.uid] = map[string]*Entry{}
	}
	c.jobs[k.uid][k.ephemeral] = e
	return changed
}
