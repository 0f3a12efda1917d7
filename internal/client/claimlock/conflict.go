package claimlock

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// conflict returns an [ErrBusy] if a holder must not start beside another one.
func conflict(h, other lock) error {
	if h.Allocation == other.Allocation {
		return nil
	}
	for _, own := range h.Claims {
		for _, theirs := range other.Claims {
			if h.Inodes[own.Dir] != other.Inodes[theirs.Dir] {
				continue
			}
			if err := rule(h.Holder, own, other.Holder, theirs); err != nil && sameDir(own.Dir, theirs.Dir) {
				return err
			}
		}
	}
	return nil
}

// rule returns why two holders cannot have their claims, if these are the same volume.
func rule(h Holder, own Claim, other Holder, theirs Claim) error {
	inUse := func() string {
		return fmt.Sprintf("volume %s is in use by %s", filepath.Base(own.Dir), other.nameFor(h))
	}
	switch {
	case (h.VM || other.VM) && own.ReadOnly && theirs.ReadOnly:
		return nil
	case other.Copy:
		return busyError("a claim is being moved, cloned, exported or imported")
	case h.Copy:
		return busyError("a container or VM of Nomad allocation " + other.Allocation + " uses the volume")
	case h.VM || other.VM:
		return fmt.Errorf("%s: %w", inUse(), ErrBusy)
	case cmp.Or(h.Beside, h.Allocation) == cmp.Or(other.Beside, other.Allocation):
		return nil
	case !own.ReadOnly && !theirs.ReadOnly && slices.Contains(h.Local, own.Dir) &&
		h.Job.Cluster != "" && other.Job.Cluster != "" && h.Job.Cluster != other.Job.Cluster:
		return busyError(fmt.Sprintf("%s of cluster %s. If that cluster is gone%s", inUse(), other.Job.Cluster, other.fix()))
	case slices.Contains(h.OnePod, own.Dir) || slices.Contains(other.OnePod, theirs.Dir):
		return busyError(fmt.Sprintf("%s, and is ReadWriteOncePod. If that pod no longer exists%s", inUse(), other.fix()))
	}
	return nil
}

// fix ends a sentence with how to stop the holder.
func (h Holder) fix() string {
	if h.Job.ID == "" {
		return ", stop the job of Nomad allocation " + h.Allocation
	}
	return fmt.Sprintf(", run: nomad job stop -namespace=%s %s", h.Job.Namespace, h.Job.ID)
}

// sameDir also recognizes a directory behind a link or a bind mount.
func sameDir(a, b string) bool {
	first, _ := os.Stat(a) // SameFile accepts nil
	second, _ := os.Stat(b)
	return os.SameFile(first, second)
}

// nameFor returns as much of the holder's name as the reader may know.
func (h Holder) nameFor(reader Holder) string {
	namespace, rest, _ := strings.Cut(h.Log, "_")
	if !strings.HasPrefix(reader.Log, namespace+"_") {
		return "a pod of another namespace"
	}
	pod, _, _ := strings.Cut(rest, "_")
	return "pod " + namespace + "/" + pod
}
