package programs

import (
	"fmt"
	"io"
	"strings"
	"testing"
)

func TestOtherProcessor(t *testing.T) {
	defer func(own string) { processor = own }(processor)
	processor = "arm64"
	t.Setenv("PATH", "")
	t.Setenv("MAMBA_EXE", "/usr/bin/false")
	for program, want := range map[string]string{
		"kube-apiserver": "only for x86-64, and this machine is arm64", "coredns": "only for x86-64",
		"nomad": "check the connection",
	} {
		_, err := Store{Dir: t.TempDir(), Out: io.Discard}.Install(t.Context(), program)
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got the error %v, want %q", program, err, want)
		}
	}
}
