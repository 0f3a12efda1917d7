package docs

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/annotations"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/names"
)

var update = flag.Bool("update", false, "write what is generated from the table of names")

// generated compares the parts of a file that match a pattern with those that the table gives.
func generated(t *testing.T, file, pattern string, parts ...string) {
	t.Helper()
	old, err := os.ReadFile("../../" + file)
	if err != nil {
		t.Fatal(err)
	}
	re := regexp.MustCompile(pattern)
	if found := len(re.FindAll(old, -1)); found != len(parts) {
		t.Fatalf("%s has %d generated parts, want %d", file, found, len(parts))
	}
	text := re.ReplaceAllFunc(old, func([]byte) []byte {
		part := parts[0]
		parts = parts[1:]
		return []byte(part)
	})
	if *update {
		if err := os.WriteFile("../../"+file, text, 0o644); err != nil {
			t.Fatal(err)
		}
	} else if !bytes.Equal(text, old) {
		t.Errorf("%s differs from internal/contract/names: run go test ./test/docs -run Names -update", file)
	}
}

// placeOf returns the objects and the fields of a row, as the page calls them.
func placeOf(r names.Row) (objects, fields string) {
	short := map[string]string{names.Pod: "pod", names.Claim: "claim", "Namespace": "namespace"}
	var kinds, parts []string
	for _, p := range r.Places {
		kind, ok := short[p.Kind]
		if !ok {
			kind = p.Kind
		}
		kinds, parts = append(kinds, kind), append(parts, strings.TrimSuffix(p.Field, "s"))
	}
	return strings.Join(slices.Compact(kinds), ", "), strings.Join(slices.Compact(parts), ", ")
}

// markdown returns the table of a section. It has only the columns that tell its rows apart.
func markdown(s names.Section) string {
	rows := [][]string{{"Name", "On", "Kind", "Value", "Guide"}, slices.Repeat([]string{"---"}, 5)}
	for _, r := range s.Rows {
		objects, fields := placeOf(r)
		rows = append(rows, []string{"`" + r.Key() + "`", objects, fields, r.Value, "[" + r.Guide + "]"})
	}
	var text strings.Builder
	for _, row := range rows {
		for i, cell := range row {
			if !slices.ContainsFunc(rows[2:], func(other []string) bool { return other[i] != rows[2][i] }) &&
				(i == 1 || i == 2 || rows[2][i] == "[]") {
				continue
			}
			if cell != "---" {
				cell = " " + cell + " "
			}
			text.WriteString("|" + cell)
		}
		text.WriteString("|\n")
	}
	return text.String()
}

func TestNamesOfThePage(t *testing.T) {
	var tables []string
	for _, s := range names.Table {
		tables = append(tables, markdown(s))
	}
	generated(t, "docs/reference/annotations.md", `(?m)(^\|.*\n)+`, tables...)
}

func TestNamesOfThePolicy(t *testing.T) {
	literal := func(value any) string {
		var text strings.Builder
		e := json.NewEncoder(&text)
		e.SetEscapeHTML(false)
		if err := e.Encode(value); err != nil {
			t.Fatal(err)
		}
		return strings.ReplaceAll(strings.TrimSpace(text.String()), "null", "[]")
	}
	var all, letters, longer, ofVMs, bare []string
	kinds := map[annotations.Kind][]string{}
	for _, id := range slices.Sorted(maps.Keys(names.All())) {
		n := names.All()[id]
		all = append(all, fmt.Sprintf("%q: %s", id,
			literal(map[string][]string{"key": {n.Key}, "right": n.Right, "advised": n.Advised, "bare": n.Bare})))
		if len(n.Advised) > 0 {
			letters = append(letters, fmt.Sprintf("%q: %q", id, n.Letters()))
		}
		for _, place := range slices.Sorted(maps.Keys(n.Longer)) {
			longer = append(longer, fmt.Sprintf("%q: %s", id+" in "+place, literal(n.Longer[place])))
		}
		if len(n.Bare) > 0 {
			bare = append(bare, strings.TrimPrefix(id, names.Prefix))
		}
		if slices.Contains(n.Advised, names.Place{Kind: names.Pod, Field: names.Annotations}.String()) {
			kinds[annotations.KindOf(id)] = append(kinds[annotations.KindOf(id)], literal(id))
		}
		if n.VM {
			ofVMs = append(ofVMs, literal(id))
		}
	}
	variable := func(name, brackets string, items []string) string {
		const indent = "\n        "
		return "    - name: " + name + "\n      expression: >-" +
			indent + brackets[:1] + strings.Join(items, ","+indent) + brackets[1:] + "\n"
	}
	const policy = "deploy/kubernetes/names.yaml"
	generated(t, policy, `k in \[.*\]`, "k in "+literal(bare))
	const block, begin, end = `(?s)-run Names -update\n.*    # END generated`, "-run Names -update\n", "    # END generated"
	generated(t, policy, block, begin+partsOfOldObject(t, policy)+
		variable("names", "{}", all)+variable("letters", "{}", letters)+variable("longer", "{}", longer)+
		variable("ofVMs", "[]", ofVMs)+end)
	generated(t, "deploy/kubernetes/fixed.yaml", block, begin+variable("fixed", "[]", kinds[annotations.Fixed])+
		variable("untilStart", "[]", kinds[annotations.UntilStart])+variable("ofVMs", "[]", ofVMs)+end)
	if free := kinds[annotations.Free]; len(free) > 0 {
		t.Errorf("package annotations does not know until when these can change: %s", free)
	}
}

// partsOfOldObject returns the variables that take the object apart, for the old object. CEL has no functions.
func partsOfOldObject(t *testing.T, policy string) string {
	text, err := os.ReadFile("../../" + policy)
	if err != nil {
		t.Fatal(err)
	}
	parts := regexp.MustCompile(`(?s)# BEGIN the parts of the object\n(.*)    # END the parts`).FindStringSubmatch(string(text))[1]
	parts = regexp.MustCompile(`(?m)^ *#.*\n`).ReplaceAllString(parts, "")
	for _, found := range regexp.MustCompile(`- \{?name: (\w+)`).FindAllStringSubmatch(parts, -1) {
		name := found[1]
		parts = regexp.MustCompile(`(name: |variables\.)`+name+`\b`).
			ReplaceAllString(parts, "${1}old"+strings.ToUpper(name[:1])+name[1:])
	}
	return strings.ReplaceAll(parts, "dyn(object)", "dyn(oldObject)")
}
