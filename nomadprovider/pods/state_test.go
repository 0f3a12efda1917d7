package pods

import (
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"unsafe"

	"k8s.io/apimachinery/pkg/types"
)

// memories returns the maps of all [perpod.Map]s of the controller and its steps, by their names.
func (r *fixture) memories() map[string]reflect.Value {
	all := map[string]reflect.Value{}
	var visit func(name string, v reflect.Value)
	seen := map[unsafe.Pointer]bool{}
	visit = func(name string, v reflect.Value) {
		if v.Kind() == reflect.Pointer && !seen[v.UnsafePointer()] {
			seen[v.UnsafePointer()], v = true, v.Elem()
		}
		switch {
		case v.Kind() != reflect.Struct || !strings.Contains(v.Type().PkgPath(), "/nomadprovider/pods"):
		case strings.HasSuffix(v.Type().PkgPath(), "/perpod"):
			pods := v.FieldByName("pods")
			all[name[1:]] = reflect.NewAt(pods.Type(), pods.Addr().UnsafePointer()).Elem() // makes it writable
		default:
			for field, value := range v.Fields() {
				visit(name+"."+field.Name, value)
			}
		}
	}
	visit("", reflect.ValueOf(r.Controller))
	return all
}

func (r *fixture) wantNoState() {
	r.t.Helper()
	for name, pods := range r.memories() {
		if pods.Len() > 0 {
			r.t.Errorf("%s still has a pod", name)
		}
	}
}

func TestForgetCoversAllSteps(t *testing.T) {
	r, uid := newFixture(t), types.UID("u")
	all := r.memories()
	if len(all) < 20 {
		t.Errorf("found only %v", slices.Sorted(maps.Keys(all)))
	}
	for _, pods := range all {
		pods.Set(reflect.MakeMap(pods.Type()))
		pods.SetMapIndex(reflect.ValueOf(uid), reflect.Zero(pods.Type().Elem()))
	}
	r.forget(uid)
	r.wantNoState()
}
