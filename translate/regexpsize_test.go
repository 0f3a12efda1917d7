package translate

import (
	"crypto/sha256"
	"fmt"
	"regexp/syntax"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestRegexpSize(t *testing.T) {
	onName := func(value string) []placementRule {
		return []placementRule{{Attribute: "${node.unique.name}", Operator: "regexp", Value: value}}
	}
	var names []string
	for i := range 900 {
		names = append(names, fmt.Sprintf("%.8x", sha256.Sum256(fmt.Append(nil, i))))
	}
	optional := ""
	for i := range rune(490) {
		optional += string('Ā'+2*i) + "?"
	}
	half := onName(strings.Repeat(`.{0,999}`, 6))
	for name, c := range map[string]struct {
		constraints, affinities []placementRule
		rejected                bool
	}{
		"900 names":           {constraints: onName("^(" + strings.Join(names, "|") + ")$")},
		"a domain":            {constraints: onName(`(?i)^([a-zà-ÿ0-9-]{1,63}\.){1,10}\pL{2,63}$`)},
		"55 names":            {constraints: onName("^(" + strings.Join(names[:55], "|") + ")$")},
		"names beyond ASCII":  {constraints: onName("(?i)^(" + strings.Join(names[:100], "-東京|") + ")$")},
		"a Unicode domain":    {constraints: onName(`^([\pL\pN-]{1,63}\.){1,12}\pL{2,63}$`)},
		"a Unicode name":      {constraints: onName(`^[\pL\pN._-]{1,253}$`)},
		"half":                {constraints: half},
		"ranges with case":    {constraints: onName(strings.Repeat(`[B-\x{1e942}]`, 20))},
		"two rules":           {constraints: slices.Concat(half, half), rejected: true},
		"two annotations":     {constraints: half, affinities: half, rejected: true},
		"repetitions":         {constraints: onName(strings.Repeat(`.{0,999}`, 1500)), rejected: true},
		"nested repetitions":  {affinities: onName(`((` + strings.Repeat("a", 30) + `){30}){30,}`), rejected: true},
		"large classes":       {constraints: slices.Repeat(onName(`^\pL{0,490}$`), 10), rejected: true},
		"classes in a class":  {constraints: onName(`[` + strings.Repeat(`\pL`, 200) + `]`), rejected: true},
		"ranges without case": {constraints: onName(`(?si)` + strings.Repeat("[B-\U0001e942]", 20)), rejected: true},
		"escaped ranges":      {constraints: onName(`(?i)` + strings.Repeat(`[B-\x{1e942}]`, 20)), rejected: true},
		"optional characters": {constraints: onName("^" + optional + "$"), rejected: true},
		"groups":              {constraints: onName(strings.Repeat(`(a?)`, 3000)), rejected: true},
		"a common prefix":     {constraints: onName(strings.Repeat(strings.Repeat(".", 4000)+"a|", 2)), rejected: true},
	} {
		pod := podWith(func(p *corev1.Pod, _ *corev1.Container) {
			p.Annotations = map[string]string{
				AnnotationConstraints: asJSON(c.constraints), AnnotationAffinities: asJSON(c.affinities),
			}
		})
		_, err := Job(pod, testInputs())
		if (err != nil) != c.rejected || c.rejected && !strings.Contains(err.Error(), "limit of 20,000 parts of regular") {
			t.Errorf("%s: got the error %v", name, err)
		}
	}
}

// A fixed list can be the attribute of set_contains, with a client's attribute as the value.
func TestLongAttribute(t *testing.T) {
	for operator, rejected := range map[string]bool{"regexp": true, "version": true, "semver": true, "set_contains": false} {
		rule := placementRule{Attribute: strings.Repeat("1.", 128) + "1", Operator: operator, Value: "1"}
		if err := rule.checkValue(new(regexpSize)); strings.Contains(fmt.Sprint(err), "limit of 256 bytes") != rejected {
			t.Errorf("%s: got the error %v", operator, err)
		}
	}
}

func FuzzProgramSize(f *testing.F) {
	for _, s := range []string{`(|a){2,90}`, `((a?)*){9}`, `(?:ab|cd|ef){30,}`, `(){0,50}`, `((\b){9}){9}`} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		re, err := syntax.Parse(s, syntax.Perl)
		if err != nil {
			return
		}
		estimate := programSize(re)
		if program, err := syntax.Compile(re.Simplify()); err == nil && len(program.Inst) > 2*estimate+2 {
			t.Errorf("%d instructions, estimated %d", len(program.Inst), estimate)
		}
	})
}
