package install

import (
	"cmp"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// mayBeSecret matches the keys and values that the plan does not print.
var mayBeSecret = regexp.MustCompile(`^(env|podAnnotations|global)\b|\.runtimes\..*\.config\b|://\S*@`)

// changedValues has a line for each key whose value differs. The keys have the form of --set.
func changedValues(old, now valueTree) (lines []string) {
	before, after := map[string]string{}, map[string]string{}
	for name, value := range old {
		flatten(before, name, value)
	}
	for name, value := range now {
		flatten(after, name, value)
	}
	keys := maps.Clone(before)
	maps.Copy(keys, after)
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		switch line := key + ": " + cmp.Or(before[key], "(not set)") + " -> " + cmp.Or(after[key], "(not set)"); {
		case before[key] == after[key]:
		case mayBeSecret.MatchString(line):
			lines = append(lines, key)
		default:
			lines = append(lines, line)
		}
	}
	return lines
}

// flatten adds the JSON of each value below a key. A list counts as one value, unless it has objects.
func flatten(into map[string]string, key string, value any) {
	object, _ := value.(map[string]any)
	list, _ := value.([]any)
	switch {
	case len(object) > 0:
		for name, item := range object {
			flatten(into, key+"."+strings.ReplaceAll(name, ".", `\.`), item)
		}
	case slices.ContainsFunc(list, func(item any) bool { _, ok := item.(map[string]any); return ok }):
		for i, item := range list {
			flatten(into, key+"."+strconv.Itoa(i), item)
		}
	default:
		text, _ := json.Marshal(value) // it was JSON before
		into[key] = string(text)
	}
}
