package nomadconfig

import (
	"fmt"
	"os"
	"testing"
	"time"

	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
)

func TestRuntimes(t *testing.T) {
	const own = `plugin "docker" { config { allow_privileged = true } }`
	const json = `{"plugin": [{"docker": {"config": [{"allow_runtimes": ["nomad-kubelet"]}]}}]}`
	for name, c := range map[string]struct {
		files            []string
		runtime, sandbox bool
	}{
		"ours":               {[]string{deploynomad.Client}, true, true},
		"no block":           {[]string{"client { enabled = true }"}, false, false},
		"a later block":      {[]string{deploynomad.Client, own}, false, false},
		"an earlier block":   {[]string{own, deploynomad.Client}, true, true},
		"an empty block":     {[]string{deploynomad.Client, `plugin "docker" {}`}, true, true},
		"a comment":          {[]string{deploynomad.Client, "/* " + own + " */"}, true, true},
		"JSON":               {[]string{deploynomad.Client, json}, true, false},
		"an unreadable file": {[]string{own, "{{"}, true, true},
	} {
		var files []string
		written := time.Now().Add(-time.Minute)
		for i, text := range c.files {
			files = append(files, fmt.Sprint(t.TempDir(), "/", i))
			if os.WriteFile(files[i], []byte(text), 0o600) != nil || os.Chtimes(files[i], written, written) != nil {
				t.Fatal("cannot write ", files[i])
			}
		}
		got, err := Runtimes(files, time.Now())
		if (got.Runtime == "") != c.runtime || (got.Sandbox == "") != c.sandbox || got.Changed != "" {
			t.Errorf("%s: got %+v and the error %v", name, got, err)
		}
		if got, _ := Runtimes(files, written.Add(-time.Second)); name == "ours" && got.Changed != files[0] {
			t.Errorf("a file that is newer than Nomad: got %+v", got)
		}
	}
}
