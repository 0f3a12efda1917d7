package main

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"testing/fstest"
)

func TestCount(t *testing.T) {
	file := func(text string) *fstest.MapFile { return &fstest.MapFile{Data: []byte("package p\n" + text)} }
	got, err := count(fstest.MapFS{
		"a/a.go":          file("func (T) a() {}\nfunc (t *T) b() {}\nfunc (*G[K, V]) a() {}\nfunc f() {}"),
		"a/a_windows.go":  file("func (T) a() {}"),
		"a/a_test.go":     file("func (T) c() {}"),
		"a/testdata/a.go": file("no Go"),
		".dev/a/a.go":     file("func (T) a() {}"),
		"b/b.go":          file("func (T) a() {}"),
	})
	if want := (map[string]int{"a.T": 2, "a.G": 1, "b.T": 1}); err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v (error: %v), want %v", got, err, want)
	}
}

func TestCheck(t *testing.T) {
	for _, c := range []struct {
		methods    int
		list, want string
	}{
		{60, "", "<nil>"}, {61, "", "may have 60"}, {70, "# comment\na.T 70\n", "<nil>"}, {71, "a.T 70", "may have 70"},
		{69, "a.T 70", "lower"}, {60, "a.T 70", "remove"}, {1, "a.T", "needs a type and a number"},
	} {
		if got := fmt.Sprint(check(map[string]int{"a.T": c.methods}, c.list)); !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
