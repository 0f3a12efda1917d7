package yamlsize

import (
	"fmt"
	"strings"
	"testing"
)

func TestYAML(t *testing.T) {
	doubling := "a0: &a0 x\n"
	for i := range 100 {
		doubling += fmt.Sprintf("a%[1]d: &a%[1]d [*a%[2]d, *a%[2]d]\n", i+1, i)
	}
	long := "- &a " + strings.Repeat("x", 1000) + "\n"
	for document, fits := range map[string]bool{
		"a: b":                             true,
		long + strings.Repeat("- *a\n", 3): true,
		long + strings.Repeat("- *a\n", 4): false,
		doubling:                           false,
		strings.Repeat("x", 4097):          false,
	} {
		if err := Check([]byte(document), 4<<10); fits != (err == nil) || !fits && !strings.Contains(err.Error(), "4 KiB") {
			t.Errorf("%.20q of %d bytes: %v", document, len(document), err)
		}
	}
}
