// Package compat checks that the configuration keys and chart values of the released commits still exist. The files in
// testdata describe these commits, so never remove or change a line. The tests of the flags are in cmd.
package compat

import (
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/released"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/controller"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

func TestConfigurationKeys(t *testing.T) {
	var lines []string
	lines = append(lines, keys("nomad-kubelet:", reflect.TypeFor[config.Config]())...)
	lines = append(lines, keys("netbridge-agent:", reflect.TypeFor[agent.Config]())...)
	lines = append(lines, keys("netbridge-controller:", reflect.TypeFor[controller.Config]())...)
	lines = append(lines, keys("netbridge-fabric:", reflect.TypeFor[fabric.Settings]())...)
	released.Check(t, "testdata/configuration.txt", lines)
}

// keys returns the path and the type of each value that a configuration file can set.
func keys(path string, t reflect.Type) (lines []string) {
	_, parses := reflect.PointerTo(t).MethodByName("UnmarshalText")
	_, decodes := reflect.PointerTo(t).MethodByName("UnmarshalJSON")
	switch kind := t.Kind(); {
	case parses || decodes:
		return []string{path + " " + t.Name()}
	case kind == reflect.Pointer:
		return keys(path, t.Elem())
	case kind == reflect.Slice:
		return keys(path+"[]", t.Elem())
	case kind == reflect.Map:
		return keys(path+".*", t.Elem())
	case kind != reflect.Struct:
		return []string{path + " " + kind.String()}
	}
	for field := range t.Fields() {
		switch key, _, _ := strings.Cut(field.Tag.Get("json"), ","); {
		case key == "" && field.Anonymous:
			lines = append(lines, keys(path, field.Type)...)
		case key != "-" && field.IsExported():
			lines = append(lines, keys(path+"."+key, field.Type)...)
		}
	}
	return lines
}

// schema is the part of a JSON schema that decides which values Helm accepts.
type schema struct {
	Type       string
	Properties map[string]schema
	Items      *schema
	// AdditionalProperties is false or a schema.
	AdditionalProperties json.RawMessage
}

func (s schema) lines(path string) []string {
	lines := []string{strings.TrimSpace(path + " " + s.Type)}
	for key, property := range s.Properties {
		lines = append(lines, property.lines(path+"."+key)...)
	}
	if s.Items != nil {
		lines = append(lines, s.Items.lines(path+"[]")...)
	}
	if other := (schema{}); json.Unmarshal(s.AdditionalProperties, &other) == nil {
		lines = append(lines, other.lines(path+".*")...)
	}
	return lines
}

func defaults(path string, value any) (lines []string) {
	object, ok := value.(map[string]any)
	if !ok {
		return []string{fmt.Sprintf("%s is %q by default", path, fmt.Sprint(value))}
	}
	for key, inner := range object {
		lines = append(lines, defaults(path+"."+key, inner)...)
	}
	return lines
}

func TestChartValues(t *testing.T) {
	var accepted schema
	var values map[string]any
	for file, into := range map[string]any{"values.schema.json": &accepted, "values.yaml": &values} {
		data, err := os.ReadFile("../../deploy/kubernetes/" + file)
		if err == nil {
			err = yaml.Unmarshal(data, into)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	released.Check(t, "testdata/chart.txt", append(accepted.lines("values"), defaults("values", values)...))
}
