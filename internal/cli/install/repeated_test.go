package install

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

// A file with a repeated key still installs. If it has lost what install needs, the error names the key.
func TestRepeatedKeyInValues(t *testing.T) {
	text, _ := generatedValues(t, Choices{}).encode()
	for appended, want := range map[string]string{
		"    prePull: false\n":       "<nil>",
		"config: {logLevel: info}\n": "config is repeated in lines ",
	} {
		path := t.TempDir() + "/values.yaml"
		if err := os.WriteFile(path, []byte(string(text)+appended), 0o600); err != nil {
			t.Fatal(err)
		}
		v, err := new(Clusters).readValues(path)
		if err == nil {
			err = Choices{}.check(v)
		}
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: got %v, want %q", appended, err, want)
		}
	}
}
