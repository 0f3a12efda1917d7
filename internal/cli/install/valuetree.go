package install

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"sigs.k8s.io/yaml"
)

// valueTree is a decoded values file.
type valueTree map[string]any

func decodeTree(data []byte) (t valueTree, err error) {
	t = valueTree{}
	err = yaml.Unmarshal(data, &t)
	return t, err
}

// editValues returns a changed copy of a new values file.
func editValues(data []byte, edit func(valueTree) error) ([]byte, error) {
	t, err := decodeTree(data)
	if err != nil {
		return nil, err
	}
	if err := edit(t); err != nil {
		return nil, err
	}
	return t.encode()
}

func (t valueTree) encode() ([]byte, error) {
	chart := maps.Clone(t)
	delete(chart, "config")
	return encodeValues(chart, t["config"])
}

// setting is the argument of --set.
type setting struct {
	key   string
	value any
}

func parseSetting(text string) (s setting, err error) {
	key, value, found := strings.Cut(text, "=")
	if s.key = key; !found || slices.Contains(splitKey(key), "") || strings.ContainsAny(key, "[]") {
		return s, fmt.Errorf("--set %s: write KEY=VALUE, as in config.virtualNodes.0.nodePool=gpu", key)
	}
	if s.value = ""; value != "" && yaml.UnmarshalStrict([]byte(value), &s.value) != nil {
		return s, fmt.Errorf("--set %s: the value is not YAML: put it into double quotes", key)
	}
	return s, nil
}

// splitKey splits a key at its dots. As in Helm, a backslash makes a dot a part of a name.
func splitKey(key string) []string {
	names := strings.Split(strings.ReplaceAll(key, `\.`, "\x00"), ".")
	for i := range names {
		names[i] = strings.ReplaceAll(names[i], "\x00", ".")
	}
	return names
}

// get returns the value of a key, or nil.
func (t valueTree) get(key string) any {
	var at any = map[string]any(t)
	for _, name := range splitKey(key) {
		switch parent := at.(type) {
		case map[string]any:
			at = parent[name]
		case []any:
			i, err := strconv.Atoi(name)
			if err != nil || i < 0 || i >= len(parent) {
				return nil
			}
			at = parent[i]
		default:
			return nil
		}
	}
	return at
}

// set adds the missing parents of a key. The number after a list's last one adds an item.
func (t valueTree) set(key string, value any) error {
	_, err := withValue(map[string]any(t), splitKey(key), value)
	return err
}

// setDefault is set for a key that has no value.
func (t valueTree) setDefault(key string, value any) error {
	if t.get(key) != nil {
		return nil
	}
	return t.set(key, value)
}

func withValue(at any, path []string, value any) (_ any, err error) {
	if len(path) == 0 {
		return value, nil
	}
	if at == nil && path[0] == "0" {
		at = []any{}
	} else if at == nil {
		at = map[string]any{}
	}
	switch parent := at.(type) {
	case map[string]any:
		parent[path[0]], err = withValue(parent[path[0]], path[1:], value)
		return parent, err
	case []any:
		i, err := strconv.Atoi(path[0])
		if err != nil || i < 0 || i > len(parent) {
			return nil, fmt.Errorf("%s is in a list: write a number from 0 to %d instead", path[0], len(parent))
		}
		if i == len(parent) {
			parent = append(parent, nil)
		}
		parent[i], err = withValue(parent[i], path[1:], value)
		return parent, err
	}
	return nil, errors.New("the key before " + path[0] + " has a single value: set that key instead")
}

// missingKey returns a key for which have lacks the wanted value, or "". have can have more keys.
func missingKey(key string, have, want any) (missing string) {
	switch want := want.(type) {
	case map[string]any:
		have, _ := have.(map[string]any)
		for _, name := range slices.Sorted(maps.Keys(want)) {
			missing = cmp.Or(missing, missingKey(strings.TrimPrefix(key+"."+name, "."), have[name], want[name]))
		}
	case []any:
		have, _ := have.([]any)
		if len(have) != len(want) {
			return key
		}
		for i := range want {
			missing = cmp.Or(missing, missingKey(key+"."+strconv.Itoa(i), have[i], want[i]))
		}
	default:
		if want != nil && have != want {
			return key
		}
	}
	return missing
}
