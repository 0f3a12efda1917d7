package dhcpsearch

import (
	"strings"
	"testing"
)

func TestFit(t *testing.T) {
	searches := []string{"a.bc.d", ".", "x,y", strings.Repeat("l", 64), "bc.d.", "e_.d", "f"}
	const all = "\x01a\x02bc\x01d\x00" + "\xc0\x02" + "\x02e_\xc0\x05" + "\x01f\x00"
	for size, want := range map[int]struct{ domains, option string }{
		18: {"a.bc.d bc.d e_.d f", all},
		14: {"a.bc.d bc.d", all[:10]}, // f would fit, but must not take the place of an earlier domain
		-1: {},
	} {
		domains, option, cut := Fit(searches, size)
		if strings.Join(domains, " ") != want.domains || string(option) != want.option || cut != (size < len(all)) {
			t.Errorf("%d bytes: got %q as %q, cut: %v; want %q", size, domains, option, cut, want)
		}
	}
}
