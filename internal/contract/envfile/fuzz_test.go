package envfile

import (
	"maps"
	"regexp"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/heap"
)

func FuzzParse(f *testing.F) {
	for _, text := range []string{
		"\n \n # A='no'\n\tA='$x\\' # 'b'", "A='1\r\n#=2'\r\nA='3'\nB= 'x'\n", "A='\n'\nB=secret\nC='3'", "A='\x00'",
		"A='open\n", "a b'c='\xff\r\r\n'\t#\nB=''",
	} {
		f.Add(text)
	}
	quotesNothing := regexp.MustCompile(`^line [1-9][0-9]* must have the form NAME='VALUE'$`)
	f.Fuzz(func(t *testing.T, text string) {
		var values map[string]string
		var err error
		heap.AtMost(t, 1<<20+1024*len(text), func() { values, err = Parse(text) })
		if err != nil && !quotesNothing.MatchString(err.Error()) {
			t.Fatalf("got the error %q", err)
		}
		size, written := 0, &strings.Builder{}
		for name, value := range values {
			if name == "" || strings.ContainsAny(name, "=\n") || strings.ContainsAny(value, "'\x00") {
				t.Fatalf("got %q=%q", name, value)
			}
			size += len(name) + len(value)
			written.WriteString(name + "='" + strings.ReplaceAll(value, "\n", "\r\n") + "'\n")
		}
		if size > len(text) {
			t.Fatalf("got %d bytes from %d", size, len(text))
		}
		if again, err := Parse(written.String()); err != nil || !maps.Equal(again, values) {
			t.Fatalf("wrote %q, and read %q (%v)", values, again, err)
		}
		// A valid text ends outside of any value, and the first value of a name counts.
		if _, seen := values["A"]; err == nil {
			if !seen {
				values["A"] = "last"
			}
			if longer, err := Parse(text + "\nA='last'"); err != nil || !maps.Equal(longer, values) {
				t.Fatalf("with one more line: got %q (%v), want %q", longer, err, values)
			}
		}
	})
}
