package dryrun

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/slipcases"
)

func TestSlipsOfAllKinds(t *testing.T) {
	for _, c := range slipcases.All() {
		var out strings.Builder
		cmd := Command()
		cmd.SetArgs([]string{"-f=-", "-o=notes"})
		cmd.SetIn(strings.NewReader(c.Manifest))
		cmd.SetOut(&out)
		cmd.SetErr(&out)
		err := cmd.Execute() // some of the pods are also rejected
		if got := slipcases.WarningsIn(out.String()); !slices.Equal(got, c.Warnings) {
			t.Errorf("%s\ngot %q, %v", c.Manifest, got, err)
		}
		if strings.Contains(out.String(), ": refused: ") != c.Refused() || c.Refused() && err == nil {
			t.Errorf("%s\nwant a refusal: %t, got %v:\n%s", c.Manifest, c.Refused(), err, &out)
		}
	}
}

func TestSlipsAreNamed(t *testing.T) {
	const input = `apiVersion: example.org/v1
kind: Database
metadata: {name: db, annotations: {nomad-kubelet.io/constraints: a}}
spec:
  template:
    metadata: {annotations: {sandbox-network: none}}
    spec:
      runtimeClassName: big
      containers: [{name: c, image: a}]
      volumes: [{name: disk, persistentVolumeClaim: {claimName: a}}]
  volumeClaimTemplate: {metadata: {labels: {run: never}}, spec: {}}`
	for want, values := range map[string]string{
		"db: warning: spec.template.metadata.annotations[sandbox-network] has no effect": "",
		"constraints] has no effect: move it to spec.template.metadata.annotations":      "",
		"(spec.volumeClaimTemplate): warning: metadata.labels[run] has no effect":        "",
		"that have no effect: 3":                                 "",
		"spec.volumes[disk] is a claim that the VM does not use": "virtualNodes: [{name: a, runtimes: {big: {driver: qemu}}}]",
		"config is repeated in lines 1 and 2":                    "config: {}\nconfig: {}",
		"config is repeated in lines 1 and 3":                    "config: {}\n\nconfig: {invalid: true}",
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
