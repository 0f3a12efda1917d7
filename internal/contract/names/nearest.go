package names

import "strings"

// deploy/kubernetes/names.yaml has the same measure. It compares pairs of letters, because CEL has no loop for an edit
// distance.
const (
	// leastScore is the percentage of pairs that a similar name shares.
	leastScore = 50
	// swapBonus is for a name with the same letters. A short name with two swapped letters shares hardly any pair.
	swapBonus = 30
	// placeBonus prefers the names that are right in the place.
	placeBonus = 10
	// longest is the most characters on each side of a valid key's slash.
	longest = 253
)

var separators = strings.NewReplacer("nomad-kubelet.io", "", "-", "", "_", "", ".", "")

// letters returns a part of a key without case and separators, between marks for its start and end.
func letters(part string) string {
	return "^" + separators.Replace(strings.ToLower(part[:min(len(part), longest)])) + "$"
}

// Letters returns the form of the name that [Nearest] compares: its subdomain if it has one.
func (n *Name) Letters() string { return letters(strings.Replace(ID(n.Key), "/", "", 1)) }

// HasVariablePart reports whether the name ends with a placeholder.
func (n *Name) HasVariablePart() bool { return !strings.HasPrefix(n.Key, Prefix) }

// Nearest returns the name that a user has most likely meant by a key, or nil. here describes the place of the key.
func Nearest(key string, here ...string) (nearest *Name) {
	subdomain, _, _ := strings.Cut(strings.ReplaceAll(key, "/", "."), ".")
	first, last, best := letters(subdomain), letters(key[strings.LastIndex(key, "/")+1:]), 0
	for _, n := range All() {
		if len(n.Advised) == 0 {
			continue
		}
		written := last
		if n.HasVariablePart() {
			written = first
		}
		score := similarity(written, n.Letters())
		if score < leastScore {
			continue
		}
		if n.IsRight(here...) {
			score += placeBonus
		}
		if score > best || score == best && n.Key < nearest.Key {
			nearest, best = n, score
		}
	}
	return nearest
}

func similarity(written, name string) int {
	shared, sameLetters := 0, len(written) == len(name)
	for i := range len(written) - 1 {
		if strings.Contains(name, written[i:i+2]) {
			shared++
		}
		sameLetters = sameLetters && strings.Contains(name, written[i:i+1])
	}
	score := 200 * shared / (len(written) + len(name) - 2)
	if sameLetters {
		score += swapBonus
	}
	return score
}
