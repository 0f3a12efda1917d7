package install

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/platform"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/manual"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

// generatedValues returns the file that install writes.
func generatedValues(t *testing.T, ch Choices) valueTree {
	t.Setenv("NOMAD_ADDR", "https://nomad.example.com:4646")
	nomad, nomadErr := nomadFromEnvironment("")
	text, firstErr := firstValues(nomad, platform.Values{}, "", "abcd1234")
	tree, err := decodeTree(text)
	if err := cmp.Or(nomadErr, firstErr, err, ch.shape(tree, "values.yaml", nil)); err != nil {
		t.Fatal(err)
	}
	text, _ = tree.encode()
	tree, _ = decodeTree(text) // for the types of numbers
	return tree
}

func treeInFile(t *testing.T, path string) valueTree {
	text, readErr := os.ReadFile(path)
	tree, err := decodeTree(text)
	if err := cmp.Or(readErr, err); err != nil {
		t.Fatal(err)
	}
	return tree
}

func TestVirtualNodeOfOtherTests(t *testing.T) {
	have := map[string]any(treeInFile(t, "testdata/virtual-node.yaml"))
	want := generatedValues(t, Choices{}).get("config.virtualNodes.0")
	if fmt.Sprint(have) != fmt.Sprint(want) {
		t.Errorf("testdata/virtual-node.yaml has %v, but install writes %v", have, want)
	}
}

// asValues returns a snippet as a part of a values file, or nil if it is something else.
func asValues(t *testing.T, s manual.Snippet, chart valueTree) valueTree {
	example, err := decodeTree([]byte(s.Text))
	if err != nil && regexp.MustCompile(`(?m)^ *(config|virtualNodes|podNetwork):`).MatchString(s.Text) {
		t.Errorf("%s:%d: %v", s.Page, s.Line, err)
	}
	switch {
	case err != nil || len(example) == 0:
		return nil
	case example["config"] != nil && !s.Inline || example["podNetwork"] != nil:
		return example
	case example["virtualNodes"] != nil:
		return valueTree{"config": map[string]any(example)}
	}
	for key := range example {
		if _, known := chart[key]; !known || s.Inline {
			return nil
		}
	}
	return example
}

// Each example is pasted over its keys in the file that install writes, and must lose or change nothing there. A merge
// then gives the same result.
func TestExamplesOfValues(t *testing.T) {
	const root = "../../../"
	need.Programs(t, root+"bin/helm")
	chart, examples := treeInFile(t, root+"deploy/kubernetes/values.yaml"), 0
	for _, s := range manual.Snippets(t, root) {
		example := asValues(t, s, chart)
		if example == nil {
			continue
		}
		examples++
		t.Run(fmt.Sprint(s.Page, ":", s.Line), func(t *testing.T) {
			var ch Choices
			if ch.ConsulAddress, _ = example.get("podNetwork.consulAddress").(string); ch.ConsulAddress != "" {
				_ = example.setDefault("podNetwork.enabled", true) // the address implies it
			}
			before, file := generatedValues(t, ch), generatedValues(t, ch)
			// Without the rest of config, the file has no address of Nomad. Both install and Helm refuse that.
			keys, _ := example["config"].(map[string]any)
			maps.Copy(file["config"].(map[string]any), keys)
			delete(example, "config")
			maps.Copy(file, example)

			text, _ := file.encode()
			if err := config.Decode([]byte(s.Text), new(any)); err != nil { // a repeated key
				t.Fatal(err)
			}
			v, err := parseValues("values.yaml", text)
			if err != nil || len(v.config.Warnings()) > 0 {
				t.Fatalf("the result has a warning, or the error %v", err)
			}
			helm := exec.Command(root+"bin/helm", "template", root+"deploy/kubernetes", "--kube-version=1.34.3", "--values=-")
			helm.Stdin = bytes.NewReader(text)
			if out, err := helm.CombinedOutput(); err != nil {
				t.Errorf("helm: %v: %s", err, out)
			}
			_ = file.set("config.virtualNodes", []any{file.get("config.virtualNodes.0")}) // further ones do no harm
			if key := missingKey("", map[string]any(file), map[string]any(before)); key != "" {
				t.Errorf("%s changes from %v to %v", key, before.get(key), file.get(key))
			}
		})
	}
	if examples < 12 {
		t.Errorf("found only %d examples", examples)
	}
}
