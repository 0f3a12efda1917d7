package install

import (
	"fmt"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

func TestSettingsOfController(t *testing.T) {
	for text, want := range map[string]string{
		"":                                "<nil>",
		"nomadImports: {shop: [default]}": "<nil>",
		"nomadImport: {shop: [default]}":  `unknown field "nomadImport"`,
		"nomadImports: {shop: default}":   "nomadImports",
		"nomadImports: {shop: ['*']}":     `nomadImports.shop: "*" is not a Nomad namespace`,
		"nomadImports: {'*': [default]}":  `"*" is not a Kubernetes namespace`,
		"{nomadImports: {a: [b]}, import: {disabled: true}}": "no effect",
	} {
		var settings map[string]any
		if err := yaml.Unmarshal([]byte(text), &settings); err != nil {
			t.Fatal(err)
		}
		if err := checkController(settings); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", text, err, want)
		}
	}
}
