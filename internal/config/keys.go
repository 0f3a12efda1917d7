package config

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"
	kubeyaml "sigs.k8s.io/yaml"
)

// lostKey is a key whose value the YAML library of Kubernetes and Helm drops.
type lostKey struct {
	path               string
	parent, key, value *yaml.Node
	// winner is the later key: the same one, or a merge key that has it. YAML itself lets a merge key replace nothing.
	winner *yaml.Node
}

func isMerge(key *yaml.Node) bool { return key.Tag == "!!merge" }

func keyName(key *yaml.Node) string { return cmp.Or(key.Alias, key).Value }

func (k lostKey) lines() string {
	if k.key.Line == k.winner.Line {
		return fmt.Sprint("line ", k.key.Line)
	}
	return fmt.Sprintf("lines %d and %d", k.key.Line, k.winner.Line)
}

// lostKeys returns those at and below a node, which has the given path.
func lostKeys(n *yaml.Node, path string) (lost []lostKey) {
	if n.Kind != yaml.MappingNode {
		for i, child := range n.Content {
			at := path
			if n.Kind == yaml.SequenceNode {
				at = fmt.Sprintf("%s[%d]", path, i)
			}
			lost = append(lost, lostKeys(child, at)...)
		}
		return lost
	}
	earlier := map[string]lostKey{}
	for i := 0; i < len(n.Content); i += 2 {
		key, value := n.Content[i], n.Content[i+1]
		for _, name := range namesSet(key, value, map[*yaml.Node]bool{}) {
			if k, found := earlier[name]; found && k.winner != key {
				k.winner = key
				lost, earlier[name] = append(lost, k), k
			}
		}
		at := strings.TrimPrefix(path+"."+keyName(key), ".")
		earlier[keyName(key)] = lostKey{path: at, parent: n, key: key, value: value}
		lost = append(lost, lostKeys(value, at)...)
	}
	return lost
}

// namesSet returns the name of a key, or all names that a merge key brings in.
func namesSet(key, value *yaml.Node, visited map[*yaml.Node]bool) (names []string) {
	if !isMerge(key) {
		return []string{keyName(key)}
	}
	if value = cmp.Or(value.Alias, value); visited[value] {
		return nil
	}
	visited[value] = true
	for i, child := range value.Content {
		if value.Kind == yaml.SequenceNode {
			names = append(names, namesSet(key, child, visited)...)
		} else if i%2 == 0 {
			names = append(names, namesSet(child, value.Content[i+1], visited)...)
		}
	}
	return names
}

const fixRepeat = "write the key once, with all that belongs to it"

// strictJSON converts YAML. A repeated key is an error, but a map's own key overrides a merged one.
func strictJSON(data []byte) ([]byte, error) {
	raw, strictErr := kubeyaml.YAMLToJSONStrict(data)
	var doc yaml.Node
	if strictErr == nil || yaml.Unmarshal(data, &doc) != nil {
		return raw, strictErr
	}
	var err error
	lost := lostKeys(&doc, "")
	for _, k := range lost {
		if isMerge(k.winner) {
			// The last one wins. The key cannot move there, because the merge may use an anchor in its value.
			target := cmp.Or(k.value.Alias, k.value)
			target.Anchor = cmp.Or(target.Anchor, fmt.Sprintf("at-%d-%d", target.Line, target.Column))
			k.parent.Content = append(k.parent.Content, k.key, &yaml.Node{Kind: yaml.AliasNode, Value: target.Anchor})
		} else {
			err = errors.Join(err, fmt.Errorf("%s: repeated in %s (key %q already set): %s",
				k.path, k.lines(), keyName(k.key), fixRepeat))
		}
	}
	if err != nil || !bytes.Contains(data, []byte("<<")) {
		return nil, cmp.Or(err, strictErr)
	}
	if len(lost) > 0 {
		simplify(&doc)
		if data, err = yaml.Marshal(&doc); err != nil {
			return nil, err
		}
	}
	return kubeyaml.YAMLToJSON(data)
}

// simplify removes the forms that the encoder can get wrong. For example, it turns {a: } into {a: ""}.
func simplify(n *yaml.Node) {
	n.Style &^= yaml.FlowStyle
	n.HeadComment, n.LineComment, n.FootComment = "", "", ""
	for _, child := range n.Content {
		simplify(child)
	}
}

// keyWarnings returns the keys that a values file loses. We must read such a file as Helm does.
func keyWarnings(path string, data []byte) (all []Warning) {
	var doc yaml.Node
	if !isValues(data) || yaml.Unmarshal(data, &doc) != nil {
		return nil
	}
	for _, k := range lostKeys(&doc, "") {
		w := Warning{path, k.path + " is repeated in " + k.lines(), "only the last one counts", fixRepeat}
		if isMerge(k.winner) {
			w = Warning{path, k.path + " is repeated by << in " + k.lines(), "Helm takes the merged value",
				"make << the first key of its map"}
		}
		all = append(all, w)
	}
	return all
}
