// Package yamlsize limits YAML. It is not in package limits, so that the runtime starts without a YAML parser.
package yamlsize

import (
	"bytes"
	"fmt"

	"go.yaml.in/yaml/v3"
)

// Check returns an error if a document has more than most bytes, also with its aliases expanded. The YAML libraries
// limit only the number of aliases, not the length of what they repeat.
func Check(data []byte, most int) error {
	if len(data) > most {
		return fmt.Errorf("the YAML exceeds the limit of %d KiB", most>>10)
	}
	if !bytes.ContainsRune(data, '&') || !bytes.ContainsRune(data, '*') {
		return nil
	}
	var document yaml.Node
	if err := yaml.Unmarshal(data, &document); err != nil {
		return err
	}
	anchors := map[*yaml.Node]int{}
	var size func(*yaml.Node) int
	size = func(n *yaml.Node) int {
		if n.Kind == yaml.AliasNode {
			return anchors[n.Alias] // 0 inside of its own anchor, which no decoder accepts
		}
		sum := 1 + len(n.Value)
		for _, child := range n.Content {
			sum = min(sum+size(child), most+1)
		}
		if n.Anchor != "" {
			anchors[n] = sum
		}
		return sum
	}
	if size(&document) > most {
		return fmt.Errorf("with its aliases expanded, the YAML exceeds the limit of %d KiB", most>>10)
	}
	return nil
}
