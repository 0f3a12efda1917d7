package translate

import (
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// leaves appends the JSON paths of all fields below a type, without list indexes.
func leaves(t reflect.Type, path string, out *[]string) {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	switch t {
	case reflect.TypeFor[resource.Quantity](), reflect.TypeFor[intstr.IntOrString](), reflect.TypeFor[metav1.Time](),
		reflect.TypeFor[metav1.FieldsV1]():
		*out = append(*out, path)
		return
	}
	if t.Kind() != reflect.Struct {
		*out = append(*out, path)
		return
	}
	for i := range t.NumField() {
		f := t.Field(i)
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch {
		case name == "-":
		case name == "":
			leaves(f.Type, path, out)
		default:
			leaves(f.Type, strings.TrimPrefix(path+"."+name, "."), out)
		}
	}
}

// expandBraces turns a.{b,c} into a.b and a.c.
func expandBraces(s string) (all []string) {
	before, rest, found := strings.Cut(s, "{")
	if !found {
		return []string{s}
	}
	choices, after, _ := strings.Cut(rest, "}")
	for choice := range strings.SplitSeq(choices, ",") {
		all = append(all, expandBraces(before+choice+after)...)
	}
	return all
}

// docs/reference/pod-fields.md must list every field of PodSpec, and only those. So an upgrade of the Kubernetes API
// fails here until somebody has decided what each new field does on Nomad.
func TestFieldsAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../docs/reference/pod-fields.md")
	if err != nil {
		t.Fatal(err)
	}
	var fields, listed []string
	leaves(reflect.TypeFor[corev1.PodSpec](), "", &fields)
	for _, item := range regexp.MustCompile("(?m)^- (`[^`]+`(,\\s+)?)+").FindAllString(string(page), -1) {
		for _, name := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(item, -1) {
			listed = append(listed, expandBraces(name[1])...)
		}
	}
	covers := func(entry, field string) bool {
		prefix, below := strings.CutSuffix(entry, "*")
		return entry == field || below && strings.HasPrefix(field, prefix)
	}
	anyContainer := regexp.MustCompile(`^(init|ephemeral)Containers`)
	for _, field := range fields {
		general := anyContainer.ReplaceAllString(field, "containers")
		if !slices.ContainsFunc(listed, func(entry string) bool { return covers(entry, field) || covers(entry, general) }) {
			t.Errorf("the page does not list %s", field)
		}
	}
	for _, entry := range listed {
		if !slices.ContainsFunc(fields, func(field string) bool { return covers(entry, field) }) {
			t.Errorf("the page lists %s, which is not a field", entry)
		}
	}
}
