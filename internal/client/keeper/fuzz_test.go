package keeper

import (
	"bytes"
	"strings"
	"testing"
)

// FuzzGuestOutput gives two writes of a guest to all that reads them in the keeper.
func FuzzGuestOutput(f *testing.F) {
	f.Add([]byte{}, []byte("\nout\x1b[2J"))
	f.Add([]byte(`{"memory": 18446744073709551615,`), []byte(`"workingSet": 99999999999}`))
	f.Fuzz(func(t *testing.T, first, second []byte) {
		var passed bytes.Buffer
		var short answer
		signed, console := &afterSign{out: &passed, sign: make(chan byte, 1)}, &lastBytes{}
		for _, p := range [][]byte{first, second} {
			_, _ = signed.Write(p)
			_, _ = console.Write(p)
			_, _ = short.Write(p)
		}
		if all := string(first) + string(second); passed.String() != all[min(1, len(all)):] {
			t.Errorf("got the output %q", &passed)
		}
		if text := console.String(); len(text) > 4000 || strings.ContainsAny(text, "\n\x1b") {
			t.Errorf("got the cause %q", text)
		}
		if u, _ := short.usage(1 << 20); max(u.Memory, u.WorkingSet, u.RSS, u.Cache) > 1<<20 {
			t.Errorf("got the usage %+v", u)
		}
	})
}
