// Package podtext puts hostile text into the strings of an object. It finds them by reflection, so a test also covers
// the fields of a later Kubernetes.
package podtext

import (
	"fmt"
	"reflect"
	"strings"
	"unicode"
)

// Control is a line break and an escape sequence.
const Control = "\nforged\x1b[8m\u009b"

// Raw reports whether the output of a command has a part of [Control] as it is.
func Raw(output string) bool {
	for line := range strings.Lines(output) {
		if strings.HasPrefix(strings.TrimSpace(line), "forged") {
			return true
		}
	}
	return strings.ContainsFunc(output, func(r rune) bool { return unicode.IsControl(r) && r != '\n' })
}

// Present appends text to each string of an object that is not empty, and to each key of its maps. It calls check after
// each change, with the path of the string, and then undoes the change.
func Present[T any](object *T, text string, check func(path string)) {
	walker{text: text, check: check}.walk(reflect.ValueOf(object).Elem(), "")
}

// All is like [Present], and covers each string that the type can have. It creates pointers and items on the way.
func All[T any](object *T, text string, check func(path string)) {
	walker{text: text, check: check, create: true}.walk(reflect.ValueOf(object).Elem(), "")
}

type walker struct {
	text   string
	check  func(path string)
	create bool
}

func (w walker) walk(v reflect.Value, path string) {
	old := copyOf(v)
	defer v.Set(old)
	switch v.Kind() {
	case reflect.String:
		if v.Len() > 0 || w.create {
			v.SetString(v.String() + w.text)
			w.check(path)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if f := v.Type().Field(i); f.IsExported() {
				w.walk(v.Field(i), path+"."+f.Name)
			}
		}
	case reflect.Pointer:
		if v.IsNil() && w.create {
			v.Set(reflect.New(v.Type().Elem()))
		}
		if !v.IsNil() {
			w.walk(v.Elem(), path)
		}
	case reflect.Slice:
		for i := range v.Len() {
			w.walk(v.Index(i), fmt.Sprintf("%s[%d]", path, i))
		}
		if w.create && v.Len() == 0 {
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
			w.walk(v.Index(0), path+"[0]")
		}
	case reflect.Map:
		if w.create && v.Len() == 0 {
			v.Set(reflect.MakeMap(v.Type()))
			v.SetMapIndex(reflect.Zero(v.Type().Key()), reflect.Zero(v.Type().Elem()))
		}
		for _, key := range v.MapKeys() {
			w.entry(v, key, fmt.Sprintf("%s[%v]", path, key))
		}
	}
}

// entry changes the key and the value of an entry of a map. Neither can be changed in place.
func (w walker) entry(m, key reflect.Value, path string) {
	newKey, value, check := copyOf(key), copyOf(m.MapIndex(key)), w.check
	m.SetMapIndex(key, reflect.Value{})
	w.check = func(path string) {
		m.SetMapIndex(newKey, value)
		check(path)
		m.SetMapIndex(newKey, reflect.Value{})
	}
	w.walk(newKey, path+"(key)")
	w.walk(value, path)
	m.SetMapIndex(key, value)
}

func copyOf(v reflect.Value) reflect.Value {
	c := reflect.New(v.Type()).Elem()
	c.Set(v)
	return c
}
