package translate

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
)

// items collects references to values that are resolved later, such as Secret keys; see [Item]. It contains no
// duplicates.
type items struct {
	list  []Item
	index map[string]int // positions in list, by ID
}

// add appends an item, unless it is a duplicate. It returns the key under which the value will be stored.
func (s *items) add(it Item) string {
	kind, id, label := it.identity()
	if i, ok := s.index[id]; ok {
		// The item is required if any reference to it is required.
		s.list[i].Optional = s.list[i].Optional && it.Optional
		return s.list[i].Key
	}
	// The key depends only on what the item refers to. So the key stays the same when the pod is translated again.
	sum := sha256.Sum256([]byte(id))
	it.Key = fmt.Sprintf("%s_%s_%s", kind, sanitize(label), hex.EncodeToString(sum[:8]))
	s.index[id] = len(s.list)
	s.list = append(s.list, it)
	return it.Key
}

// identity returns the kind of the item, an ID and a readable label. Items that refer to the same value have the same
// ID.
func (it *Item) identity() (kind, id, label string) {
	join := func(parts ...string) string { return strings.Join(parts, "\x00") }
	switch {
	case it.ConfigMap != nil:
		return "cm", join("cm", it.ConfigMap.Name, it.ConfigMap.Key), it.ConfigMap.Name + "_" + it.ConfigMap.Key
	case it.Secret != nil:
		return "sec", join("sec", it.Secret.Name, it.Secret.Key), it.Secret.Name + "_" + it.Secret.Key
	case it.Token != nil:
		return "tok", join("tok", it.Token.Audience, strconv.FormatInt(it.Token.ExpirationSeconds, 10)), it.Token.Audience
	case it.Registry != nil:
		r := it.Registry
		return "reg", join("reg", r.Image, r.Part, strings.Join(r.Secrets, ",")), r.Part
	}
	return "fld", join("fld", it.Field), it.Field
}

// sanitize makes s usable in Item.Key. It replaces all characters except ASCII letters and digits with '_', and keeps
// at most 24 bytes.
func sanitize(s string) string {
	s = strings.Map(func(r rune) rune {
		switch {
		case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9':
			return r
		}
		return '_'
	}, s)
	if len(s) > 24 {
		s = s[:24]
	}
	return s
}
