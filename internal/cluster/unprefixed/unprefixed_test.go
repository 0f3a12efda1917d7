package unprefixed

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	deploykubernetes "github.com/nomad-kubelet/nomad-kubelet/deploy/kubernetes"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmaddress"
)

// TestMissingPrefixes in test/e2e compares what the policy and this package make of the names.
func TestPolicyHasTheSameNames(t *testing.T) {
	policy := strings.Join(strings.Fields(deploykubernetes.Webhook), "")
	for _, names := range []any{annotations, labels, besideRun} {
		if want, _ := json.Marshal(names); !strings.Contains(policy, string(want)) {
			t.Errorf("deploy/kubernetes/webhook.yaml lacks %s", want)
		}
	}
}

func TestNoAnnotationIsForgotten(t *testing.T) {
	constant := regexp.MustCompile(`\bAnnotation\w+ += (?:Domain \+ "/|"nomad-kubelet.io/|annotation(VM) \+ ")(.+)"`)
	for kind, dirs := range map[string][]string{
		"Pod": {"translate"}, "Service": {"netbridge/controller", "internal/contract/nomadimport"},
	} {
		var want, files []string
		if kind == "Pod" {
			want = []string{strings.TrimPrefix(vmaddress.Key, prefix)}
		}
		for _, dir := range dirs {
			found, _ := filepath.Glob("../../../" + dir + "/*.go")
			files = append(files, found...)
		}
		for _, file := range files {
			text, _ := os.ReadFile(file)
			for _, m := range constant.FindAllStringSubmatch(string(text), -1) {
				if !slices.Contains([]string{"job", "allocation", "client", "ui"}, m[2]) { // we write these
					want = append(want, strings.ReplaceAll(m[1], "VM", "vm-")+m[2])
				}
			}
		}
		if slices.Sort(want); !slices.Equal(annotations[kind], want) {
			t.Errorf("%s: got %q, but %s has %q", kind, annotations[kind], dirs, want)
		}
	}
}
