package pods

import (
	"reflect"
	"testing"

	"k8s.io/apimachinery/pkg/types"
)

func (r *fixture) wantNoState() {
	r.t.Helper()
	for step, memory := range reflect.ValueOf(&r.steps).Elem().Fields() {
		if memory.FieldByName("pods").Len() > 0 {
			r.t.Errorf("%s still has a pod", step.Name)
		}
	}
}

func TestForgetCoversAllSteps(t *testing.T) {
	r, uid := newFixture(t), types.UID("u")
	for _, memory := range reflect.ValueOf(&r.steps).Elem().Fields() {
		pods := memory.FieldByName("pods")
		pods = reflect.NewAt(pods.Type(), pods.Addr().UnsafePointer()).Elem() // makes it writable
		pods.Set(reflect.MakeMap(pods.Type()))
		pods.SetMapIndex(reflect.ValueOf(uid), reflect.Zero(pods.Type().Elem()))
	}
	r.forget(uid)
	r.wantNoState()
}
