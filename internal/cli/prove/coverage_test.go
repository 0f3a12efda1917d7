package prove

import (
	"go/ast"
	"go/doc/comment"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// assumptions returns the exported names of the package assume, and those of the behaviours in its comment.
func assumptions(t *testing.T) (names []string) {
	files, _ := filepath.Glob("../../contract/assume/*.go")
	for _, path := range slices.DeleteFunc(files, func(f string) bool { return strings.HasSuffix(f, "_test.go") }) {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		names = append(names, behaviours(t, file.Doc.Text())...)
		ast.FileExports(file)
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				if n.Recv == nil { // a type and its methods only help to state an assumption
					names = append(names, n.Name.Name)
				}
				return false
			case *ast.ValueSpec:
				for _, name := range n.Names {
					names = append(names, name.Name)
				}
			}
			return true
		})
	}
	return slices.DeleteFunc(names, func(name string) bool { return !token.IsExported(name) })
}

var behaviourName = regexp.MustCompile(`^([A-Z]\w+): `)

func behaviours(t *testing.T, text string) (names []string) {
	for _, block := range new(comment.Parser).Parse(text).Content {
		list, ok := block.(*comment.List)
		if !ok {
			continue
		}
		for _, item := range list.Items {
			line := string(new(comment.Printer).Text(&comment.Doc{Content: item.Content}))
			if m := behaviourName.FindStringSubmatch(line); m != nil {
				names = append(names, m[1])
			} else {
				t.Errorf(`a behaviour of assume must begin with its name, as in "LocalImage: ...": %s`, line)
			}
		}
	}
	return names
}

func TestEachAssumptionIsCovered(t *testing.T) {
	all := assumptions(t)
	for i, name := range all {
		switch c := coverage[name]; {
		case slices.Contains(all[:i], name):
			t.Errorf("assume has two entries with the name %s", name)
		case (len(c.Probes) == 0) == (c.Reason == ""):
			t.Errorf("assume.%s needs either a probe or a reason in coverage.go", name)
		case checkNames(c.Probes) != nil:
			t.Errorf("assume.%s: one of the probes %q does not exist", name, c.Probes)
		}
	}
	for name := range coverage {
		if !slices.Contains(all, name) {
			t.Errorf("assume has no %s: delete it from coverage.go", name)
		}
	}
}

func TestEachProbeIsDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../docs/design/probes.md")
	if err != nil {
		t.Fatal(err)
	}
	for i, name := range Names() {
		if slices.Contains(Names()[:i], name) {
			t.Errorf("two probes have the name %q", name)
		}
		if !strings.Contains(string(page), "| `"+name+"` |") {
			t.Errorf("docs/design/probes.md has no row for the probe %q", name)
		}
	}
}
