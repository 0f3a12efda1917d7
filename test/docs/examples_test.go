package docs

import (
	"os"
	"strings"
	"testing"
)

// The link check finds the opposite: a row without its example.
func TestIndexHasAllExamples(t *testing.T) {
	index := read(t, "../../examples/README.md")
	entries, err := os.ReadDir("../../examples")
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		if name := entry.Name(); name != "README.md" && !strings.Contains(index, "\n| ["+name+"]("+name+") |") {
			t.Errorf("examples/README.md needs a row for %s", name)
		}
	}
}
