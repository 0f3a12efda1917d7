package main

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

func TestMovedType(t *testing.T) {
	const (
		field  = "type T struct{ A, B int }\n"
		method = "func (*T) M(int) {}\n"
		other  = "type U struct{ A, B int }\nfunc (*U) M(int) {}\n"
		alias  = "import \"m/internal/home\"\ntype T = home.T\n"
	)
	old := module(t, field+method+other, "", "import \"m/a\"\nfunc F(a.T) {}\n")
	for name, tc := range map[string]struct{ a, home, want string }{
		"moved":          {alias + other, field + method, ""},
		"added field":    {alias + other, "type T struct{ A, B, C int }\n" + method, ""},
		"removed field":  {alias + other, "type T struct{ A int }\n" + method, "T.B: removed"},
		"changed field":  {alias + other, "type T struct{ A, B string }\n" + method, "T.B: changed"},
		"not comparable": {alias + other, "type T struct{ A, B int; c []int }\n" + method, "old is comparable"},
		"removed method": {alias + other, field, "M: removed"},
		"changed method": {alias + other, field + "func (*T) M(string) {}\n", "M: changed"},
		"no alias":       {other, field + method, "T: removed"},
		"copy":           {field + method + other, field + method, "F: changed"},
		"two became one": {alias + "type U = home.T\n", field + method, "U: merged with m/a.T"},
	} {
		t.Run(name, func(t *testing.T) {
			changes, _, err := compare(old, module(t, tc.a, tc.home, "import \"m/internal/home\"\nfunc F(home.T) {}\n"))
			got := strings.Join(changes, "\n")
			if err != nil || !strings.Contains(got, tc.want) || tc.want == "" && got != "" {
				t.Errorf("got %q, %v; want %q", got, err, tc.want)
			}
		})
	}
}

func TestMovedInternalPackage(t *testing.T) {
	const home = "type T struct{}\ntype U struct{}\n"
	old := module(t, "", home, "import \"m/internal/home\"\nfunc F(home.T) {}\n")
	for name, want := range map[string]int{"T": 0, "U": 1} {
		current := module(t, "", home, "import \"m/internal/moved\"\nfunc F(home."+name+") {}\n")
		if err := os.Rename(current+"/internal/home", current+"/internal/moved"); err != nil {
			t.Fatal(err)
		}
		if changes, _, err := compare(old, current); err != nil || len(changes) != want {
			t.Errorf("F takes %s: got %q, %v; want %d changes", name, changes, err, want)
		}
	}
}

func TestAdditions(t *testing.T) {
	const exported = "type T struct{ A int }\n"
	old, list := module(t, exported, "", ""), t.TempDir()+"/list"
	for _, tc := range []struct{ a, home, allowed, want string }{
		{exported + "func hidden() {}\n", "func Internal() {}\n", "", ""},
		{exported + "func F() {}\n", "", "", "./a.F\n"},
		{exported + "func F() {}\n", "", "# a comment\n./a.F\n", ""},
		{exported + "func (T) M() {}\n", "", "./a.F\n", "./a.T.M\n"},
		{"type T struct{ A, B int }\n", "", "", "./a.T.B\n"},
	} {
		if err := os.WriteFile(list, []byte(tc.allowed), 0o600); err != nil {
			t.Fatal(err)
		}
		err := check(list, module(t, tc.a, tc.home, ""), []string{old})
		if (err == nil) != (tc.want == "") || err != nil && !strings.HasPrefix(err.Error(), tc.want) {
			t.Errorf("%q with the list %q: got error %v, want %q", tc.a, tc.allowed, err, tc.want)
		}
	}
}

// module writes a module with three packages, and returns its directory.
func module(t *testing.T, a, home, user string) string {
	dir := t.TempDir()
	if err := os.CopyFS(dir, fstest.MapFS{
		"go.mod":                {Data: []byte("module m\ngo 1.26\n")},
		"a/a.go":                {Data: []byte("package a\n" + a)},
		"internal/home/home.go": {Data: []byte("package home\n" + home)},
		"user/user.go":          {Data: []byte("package user\n" + user)},
	}); err != nil {
		t.Fatal(err)
	}
	return dir
}
