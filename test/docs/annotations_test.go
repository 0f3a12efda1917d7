package docs

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/names"
)

var keyOfOurs = regexp.MustCompile(`([a-z][a-z.-]*\.)?nomad-kubelet\.io/([\w-]*)`)

// keysIn returns our labels, annotations and similar keys in a text. Those of a subdomain count as one.
func keysIn(text string) (keys []string) {
	for _, m := range keyOfOurs.FindAllStringSubmatch(text, -1) {
		if subdomain, name := m[1], m[2]; subdomain != "" {
			keys = append(keys, strings.TrimSuffix(m[0], name))
		} else if name != "" && !strings.HasSuffix(name, "-") {
			keys = append(keys, m[0])
		}
	}
	return keys
}

// constants has the definitions of constants, by PACKAGE.NAME.
type constants map[string]ast.Expr

func (c constants) add(file *ast.File) {
	for node := range ast.Preorder(file) {
		if decl, ok := node.(*ast.GenDecl); ok && decl.Tok == token.CONST {
			for _, spec := range decl.Specs {
				spec := spec.(*ast.ValueSpec)
				for i, value := range spec.Values {
					c[file.Name.Name+"."+spec.Names[i].Name] = value
				}
			}
		}
	}
}

// text returns the value of a string expression, with a space for each part that is not constant.
func (c constants) text(pkg string, node ast.Node) string {
	switch e := node.(type) {
	case *ast.BasicLit:
		s, _ := strconv.Unquote(e.Value)
		return s
	case *ast.BinaryExpr:
		if e.Op == token.ADD {
			return c.text(pkg, e.X) + c.text(pkg, e.Y)
		}
	case *ast.SelectorExpr:
		if other, ok := e.X.(*ast.Ident); ok && other.Name != pkg {
			return c.text(other.Name, e.Sel)
		}
	case *ast.Ident:
		return c.text(pkg, c[pkg+"."+e.Name])
	}
	return " "
}

// keysOfProduct returns a file for each key in the Go code and in deploy.
func keysOfProduct(root fs.FS) (map[string]string, error) {
	found, code, known := map[string]string{}, map[string]*ast.File{}, constants{}
	err := fs.WalkDir(root, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		if d.IsDir() && (name[0] == '.' || slices.Contains([]string{"bin", "dist", "test", "testdata", "testing", "tools"}, d.Name())) {
			return fs.SkipDir
		}
		if name == "internal/contract/names/table.go" || name == "deploy/kubernetes/names.yaml" {
			return nil
		}
		isGo := path.Ext(name) == ".go"
		if d.IsDir() || strings.HasSuffix(name, "_test.go") || !isGo && !strings.HasPrefix(name, "deploy/") {
			return nil
		}
		data, err := fs.ReadFile(root, name)
		if err != nil || !isGo {
			for _, key := range keysIn(string(data)) {
				found[key] = name
			}
			return err
		}
		if code[name], err = parser.ParseFile(token.NewFileSet(), name, data, parser.SkipObjectResolution); err == nil {
			known.add(code[name])
		}
		return err
	})
	for name, file := range code {
		for node := range ast.Preorder(file) {
			if text := known.text(file.Name.Name, node); strings.Contains(text, ".io/") {
				for _, key := range keysIn(text) {
					found[key] = name
				}
			}
		}
	}
	return found, err
}

func TestNamesOfTheCode(t *testing.T) {
	const table = "internal/contract/names/table.go"
	inCode, err := keysOfProduct(os.DirFS("../.."))
	if err != nil {
		t.Fatal(err)
	}
	for key, file := range inCode {
		if names.All()[key] == nil {
			t.Errorf("%s lacks a row for %s of %s", table, key, file)
		}
	}
	for key := range names.All() {
		if inCode[key] == "" {
			t.Errorf("%s has %s, which the code lacks", table, key)
		}
	}
}
