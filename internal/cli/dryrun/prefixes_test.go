package dryrun

import (
	"os"
	"strings"
	"testing"
)

// TestMissingPrefixes in test/e2e has the built-in kinds.
func TestSlipsAreNamed(t *testing.T) {
	const input = `apiVersion: example.org/v1
kind: Database
metadata: {name: db}
spec:
  template: {metadata: {annotations: {sandbox-network: none}}, spec: {containers: [{name: c, image: a}]}}
  volumeClaimTemplate: {metadata: {labels: {run: never}}, spec: {}}`
	for want, values := range map[string]string{
		"(spec.template.spec): warning: the annotation sandbox-network has no effect": "",
		"(spec.volumeClaimTemplate): warning: the label run has no effect":            "",
		"lack the prefix nomad-kubelet.io/: 2":                                        "",
		"config is repeated in lines 1 and 2":                                         "config: {}\nconfig: {}",
		"config is repeated in lines 1 and 3":                                         "config: {}\n\nconfig: {invalid: true}",
	} {
		file := t.TempDir() + "/values.yaml"
		if err := os.WriteFile(file, []byte(values), 0o600); err != nil {
			t.Fatal(err)
		}
		var out strings.Builder
		cmd := Command()
		cmd.SetArgs([]string{"-f=-", "-o=notes", "--config", file})
		cmd.SetIn(strings.NewReader(input))
		cmd.SetOut(&out)
		cmd.SetErr(&out)
		if err := cmd.Execute(); !strings.Contains(out.String(), want) {
			t.Errorf("want %q, got %v:\n%s", want, err, &out)
		}
	}
}
