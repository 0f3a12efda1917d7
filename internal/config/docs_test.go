package config

import (
	"cmp"
	"encoding/json"
	"flag"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "write the generated files")

const referenceHead = `# Configuration

<!-- Generated from the Go types. To update it, run: go test ./internal/config -update -->

'nomad-kubelet run --config FILE' reads a YAML file. An unknown key is an error. Without a file, there is one virtual
node, 'nomad', for the Nomad node pool 'default'. A repeated key is an error, too. Merge keys ('<<') work.
A second YAML document has no effect. It gives a warning in the log and in 'doctor', as do a size below 1Mi and an
unknown capability.

    nomad:
      address: https://nomad.example.com:4646
      tokenFile: /etc/nomad-kubelet/nomad/token
    virtualNodes:
    - name: nomad  # these six lines are from install: keep what your file has
      namespace: kubernetes
      nodePool: default
      nodePerClient: true
      maxClients: 128
      prePull: true
      hostAccess: {hostPorts: true}

## values.yaml

With Helm, the same keys are below 'config' in 'values.yaml'. The defaults on this page apply to a missing key, and
differ from [what 'install' writes](../install/install.md#what-a-new-installation-gets). So **add the keys of an
example to those that your file has, and remove none.** A virtual node that loses its 'namespace' would not find the
jobs of its pods.

Helm silently drops a value in two cases. 'install', 'nomad-setup' and 'translate --config' warn about both, with the
lines:

- A map has a key twice, such as a second 'config' or 'virtualNodes'. Only the last one counts.
- A merge key follows a key that it also has. Make '<<' the first key of its map.
`

// docs/reference/configuration.md is generated from the fields of [Config], their comments and their defaults.
func TestDocumentation(t *testing.T) {
	const file = "../../docs/reference/configuration.md"
	example, _, _ := strings.Cut(referenceHead[strings.Index(referenceHead, "    nomad:"):], "\n\n")
	if _, err := load(t, example); err != nil {
		t.Fatalf("the example: %v", err)
	}
	defaults, err := load(t, "")
	if err != nil {
		t.Fatal(err)
	}
	defaults.VirtualNodes[0].Burst = &Burst{Home: &Home{}}
	defaults.VirtualNodes[0].Autoscale = &Autoscale{}
	defaults.Complete()
	r := reference{t: t, comments: fieldComments(t, "*.go", "../../translate/types.go")}
	want := strings.ReplaceAll(referenceHead, "'", "`") + r.section("", reflect.ValueOf(*defaults))
	checkGenerated(t, file, want)
}

func checkGenerated(t *testing.T, file, want string) {
	if *update {
		if err := os.WriteFile(file, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(file); err != nil || string(got) != want {
		t.Errorf("%s is out of date (error: %v): run go test ./internal/config -update", file, err)
	}
}

// fieldComments returns the comments of struct fields, by TYPE.FIELD.
func fieldComments(t *testing.T, patterns ...string) map[string]string {
	comments := map[string]string{}
	collect := func(n ast.Node) bool {
		if spec, ok := n.(*ast.TypeSpec); ok {
			if s, ok := spec.Type.(*ast.StructType); ok {
				for _, f := range s.Fields.List {
					for _, name := range f.Names {
						comments[spec.Name.Name+"."+name.Name] = f.Doc.Text()
					}
				}
			}
		}
		return true
	}
	for _, pattern := range patterns {
		files, _ := filepath.Glob(pattern) // the patterns are valid
		for _, file := range files {
			tree, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.ParseComments)
			if err != nil {
				t.Fatal(err)
			}
			ast.Inspect(tree, collect)
		}
	}
	return comments
}

type reference struct {
	t        *testing.T
	comments map[string]string
}

// section describes the keys of a struct, and then the structs in it.
func (r reference) section(path string, v reflect.Value) string {
	text, nested := "\n## "+cmp.Or(strings.TrimSuffix(path, "."), "Top level")+"\n\n", ""
	for field, value := range v.Fields() {
		key, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		comment, ok := strings.CutPrefix(r.comments[v.Type().Name()+"."+field.Name], field.Name+" ")
		if !ok {
			r.t.Errorf("%s.%s requires a comment that starts with its name", v.Type(), field.Name)
		}
		if inner, suffix := element(value); inner.Kind() == reflect.Struct &&
			!strings.HasPrefix(inner.Type().PkgPath(), "k8s.io/") {
			nested += r.section(path+key+suffix+".", inner)
		} else if value.Kind() == reflect.Bool || !value.IsZero() && !strings.Contains(comment, "Default:") {
			data, _ := json.Marshal(value.Interface()) // it was decoded from JSON
			comment += " Default: `" + strings.Trim(string(data), `"`) + "`."
		}
		text += listItem("`" + key + "` " + comment)
	}
	return text + nested
}

// element returns an element of a list or map, or the target of a pointer, and the suffix for its path.
func element(v reflect.Value) (_ reflect.Value, suffix string) {
	switch {
	case v.Kind() == reflect.Slice && v.Len() > 0:
		return v.Index(0), "[]"
	case v.Kind() == reflect.Map:
		return reflect.Zero(v.Type().Elem()), ".NAME"
	case v.Kind() == reflect.Pointer:
		return v.Elem(), ""
	}
	return v, ""
}

// listItem wraps a text at 120 characters.
func listItem(text string) (out string) {
	line := "-"
	for word := range strings.FieldsSeq(text) {
		if len(line)+1+len(word) > 120 {
			out, line = out+line+"\n", " "
		}
		line += " " + word
	}
	return out + line + "\n"
}
