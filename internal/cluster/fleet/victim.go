package fleet

import (
	"cmp"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// negligible is less than what an eviction must free or stop. An idle pod has some files that it has never written.
var negligible = agentapi.Amount{Bytes: 1 << 20, Inodes: 256}

// bytesPerInode converts the size of a claim into its share of inodes: one for each block.
const bytesPerInode = 4096

// Claim is a claim on the short file system that a pod can write.
type Claim struct {
	agentapi.ClaimUsage
	Name string
	// Size is the capacity of its volume, in bytes.
	Size int64
	// Growth is in the short resource, since the previous measurement.
	Growth int64
}

// Of returns the part of an amount that is the short resource.
func (s *Shortage) Of(a agentapi.Amount) int64 {
	if s.OfInodes {
		return a.Inodes
	}
	return a.Bytes
}

// Missing returns how much must be freed to end the shortage.
func (s *Shortage) Missing() int64 {
	return s.Threshold - s.Of(agentapi.Amount{Bytes: s.Bytes.Available, Inodes: s.Inodes.Available})
}

// Notable reports whether an amount of the short resource can justify an eviction.
func (s *Shortage) Notable(amount int64) bool { return amount >= s.Of(negligible) }

// Oversized reports whether a claim is above its size. So is one that cannot be measured.
func (s *Shortage) Oversized(c Claim) bool {
	return c.Unmeasured != "" || s.Of(c.Amount) > s.Of(agentapi.Amount{Bytes: c.Size, Inodes: c.Size / bytesPerInode})
}

// Overflowing returns the fastest growing claim of a pod that is above its size, if there is one.
func (s *Shortage) Overflowing(c Consumer) (worst Claim, ok bool) {
	for _, claim := range c.Claims {
		if s.Oversized(claim) && claim.Growth > worst.Growth {
			worst, ok = claim, true
		}
	}
	return worst, ok
}

// Victim returns the pod to evict next. It returns false if no eviction helps.
//
// A claim stays after an eviction, so its writer goes before it can use up what others free. Otherwise, evictions must
// be able to end the shortage, or at least keep it from getting worse.
func (s *Shortage) Victim(pods []Consumer) (Consumer, bool) {
	ranked := s.Rank(pods)
	writer, writes := s.fastestWriter(ranked)
	if _, overflows := s.Overflowing(writer); overflows {
		return writer, true
	}
	used := func(c Consumer) int64 { used, _ := s.Usage(c); return used }
	var needed []Consumer
	var freed int64
	for _, c := range ranked {
		if c.unmeasured() {
			return c, true
		}
		if !s.Notable(used(c)) {
			continue
		}
		// A kubelet would evict all of these. The largest goes first, because that may spare the others.
		if needed, freed = append(needed, c), freed+used(c); freed >= s.Missing() {
			return slices.MaxFunc(needed, func(a, b Consumer) int { return cmp.Compare(used(a), used(b)) }), true
		}
	}
	return writer, writes
}

// fastestWriter returns the pod that grows fastest beyond its request or the size of a claim, if any does.
func (s *Shortage) fastestWriter(pods []Consumer) (writer Consumer, ok bool) {
	var most int64
	for _, c := range pods {
		claim, _ := s.Overflowing(c)
		growth := claim.Growth
		if used, request := s.Usage(c); used > request && s.Notable(c.Growth) {
			growth += c.Growth
		}
		if growth > most {
			writer, most = c, growth
		}
	}
	return writer, most > 0
}
