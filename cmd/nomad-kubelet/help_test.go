package main

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestHelpGroupsCommands(t *testing.T) {
	defer func(name string) { os.Args[0] = name }(os.Args[0])
	for program, shown := range map[string]string{"nomad-kubelet": "nomad-kubelet", "kubectl-nomad": "kubectl nomad"} {
		os.Args[0] = program
		var out strings.Builder
		root := newRootCommand()
		root.SetOut(&out)
		root.SetArgs([]string{"--help"})
		want := shown + ` \[command\]\n\nTry it:\n  dev (?s:.*)\nAdditional Commands:\n  completion .*\n  help .*\n  version .*\n\n`
		if err := root.Execute(); err != nil || !regexp.MustCompile(want).MatchString(out.String()) {
			t.Errorf("got the error %v, want %s in:\n%s", err, want, &out)
		}
	}
}
