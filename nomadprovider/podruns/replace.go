package podruns

// MarkReplacing records that the exit of the container with a Docker ID will be [End.Replaced].
func (d Dir) MarkReplacing(name, id string) error { return write(d.path(name)+replacingExt, id) }

// Replacing reports whether [Dir.MarkReplacing] was called for the container with a Docker ID.
func (d Dir) Replacing(name, id string) bool {
	var replacing string
	return read(d.path(name)+replacingExt, &replacing) == nil && replacing == id
}

// Replaced reports whether the container waits for the start after an exit with [End.Replaced].
func (r *Run) Replaced() bool { return !r.Running() && r.Last() != nil && r.Last().Replaced }
