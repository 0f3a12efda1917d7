package nomadstream

// A Journal keeps a list and the events beside it from undoing each other. C is what an event changes. The caller
// guards the Journal and its copy of Nomad's state with one lock.
type Journal[C any] struct {
	// listed is true after the first list. Before that, the copy is empty, and events only go into the Journal.
	listed bool
	// covered is the index up to which events are old, and seen is the highest one so far.
	covered, seen uint64
	listing       bool
	entries       []journalEntry[C]
}

type journalEntry[C any] struct {
	index  uint64
	change C
	event  bool
}

// Begin is for [Follower.Begin]. A new stream can repeat the events of the one before it.
func (j *Journal[C]) Begin() { j.listing, j.entries, j.covered = true, nil, j.seen }

// Add takes an event, and reports whether the caller must apply it now.
func (j *Journal[C]) Add(index uint64, change C) (apply bool) {
	if j.listing { // even an old index can be new, if Nomad has gone back in time
		j.entries = append(j.entries, journalEntry[C]{index, change, true})
	}
	j.seen = max(j.seen, index)
	return j.listed && index > j.covered
}

// Note takes a change that the caller has learned in another way, and that a list before the index lacks.
func (j *Journal[C]) Note(index uint64, change C) {
	if j.listing {
		j.entries = append(j.entries, journalEntry[C]{index, change, false})
	}
}

// End takes the index of a list. It returns the changes that the caller must apply again after that list, in order.
func (j *Journal[C]) End(index uint64) (newer []C) {
	seen := index
	for _, e := range j.entries {
		if e.event {
			seen = max(seen, e.index)
		}
		if e.index > index {
			newer = append(newer, e.change)
		}
	}
	*j = Journal[C]{listed: true, covered: index, seen: seen}
	return newer
}
