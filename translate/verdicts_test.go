package translate

import (
	"reflect"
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

func podLeaves() []string {
	var all []string
	leaves(reflect.TypeFor[corev1.PodSpec](), "", &all)
	return all
}

func TestEveryFieldHasAVerdict(t *testing.T) {
	for _, path := range podLeaves() {
		if _, ok := VerdictFor(path); !ok {
			t.Errorf("no verdict for %s", path)
		}
	}
}

func TestEveryVerdictHasAField(t *testing.T) {
	all := podLeaves()
	for path, v := range verdicts {
		prefix, below := strings.CutSuffix(path, "*")
		if !slices.ContainsFunc(all, func(l string) bool { return l == path || below && strings.HasPrefix(l, prefix) }) {
			t.Errorf("verdict for %s, which is not a field", path)
		}
		switch v.Kind {
		case Supported, NotInJob:
		case Approximated, Rejected, Scheduler:
			if v.Text == "" {
				t.Errorf("verdict for %s is %s without an explanation", path, v.Kind)
			}
		default:
			t.Errorf("verdict for %s has unknown kind %q", path, v.Kind)
		}
	}
}

func TestVerdictForUnknownField(t *testing.T) {
	for _, path := range []string{"", "none", "containers", "containers.imageX"} {
		if v, ok := VerdictFor(path); ok {
			t.Errorf("VerdictFor(%q) = %v", path, v)
		}
	}
}
