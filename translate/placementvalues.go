package translate

import (
	"errors"
	"fmt"
	"regexp"
	"unicode"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/limits"
)

// versionForms has the values that Nomad accepts for its two operators on versions: conditions, separated by commas.
// Only "version" has ~>, and needs no dash before the name of a pre-release.
var versionForms = map[string]*regexp.Regexp{
	"version": versionForm(`|~>`, `-?[A-Za-z~-]|-\d`),
	"semver":  versionForm(``, `-[A-Za-z\d~-]`),
}

func versionForm(moreOperators, preRelease string) *regexp.Regexp {
	const char, number = `[A-Za-z\d~-]`, `\d{1,18}`
	const rest = char + `*(\.` + char + `+)*`
	one := `\s*([<>!]?=|<|>` + moreOperators + `)?\s*v?` + number + `(\.` + number + `)*` +
		`((` + preRelease + `)` + rest + `)?(\+` + char + rest + `)?\s*`
	return regexp.MustCompile(`^` + one + `(,` + one + `)*$`)
}

// checkValue returns why Nomad would refuse the value of a rule, or that the pod is now above a limit.
func (r *placementRule) checkValue(size *regexpSize) error {
	form := versionForms[r.Operator]
	if err := limits.MatchedAttribute.Check(len(r.Attribute)); err != nil && (form != nil || r.Operator == "regexp") {
		return err
	}
	if form != nil && !form.MatchString(r.Value) {
		return fmt.Errorf("%q is no value for operator %s: use conditions such as \">= 1.2, < 2\"", r.Value, r.Operator)
	}
	if r.Operator == "regexp" {
		return checkRegexp(r.Value, size)
	}
	return nil
}

// regexpParts matches quoted text, Unicode classes with their name, other escapes, and the start of a named group.
var regexpParts = regexp.MustCompile(`(?s)\\Q.*?(?:\\E|$)|\\[pP](?:\{\^?([^}]*)\}|(.))|\\.|\(\?<`)

// checkRegexp accepts only what the older Go of Nomad 1.6 accepts, too.
func checkRegexp(value string, size *regexpSize) error {
	if err := size.count(value); err != nil {
		return err
	}
	for _, m := range regexpParts.FindAllStringSubmatch(value, -1) {
		class := m[1] + m[2]
		category := unicode.Categories[class] != nil && class != "LC" && class != "Cn"
		if m[0] == "(?<" {
			return errors.New("older versions of Nomad do not know (?<name>: write (?P<name>")
		} else if class != "" && class != "Any" && !category && unicode.Scripts[class] == nil {
			return fmt.Errorf(`older versions of Nomad do not know %s: use a name such as \p{Lu} or \p{Greek}`, m[0])
		}
	}
	return nil
}
