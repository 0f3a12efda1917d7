package translate

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/util/version"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

// matches returns the groups of each match in a file. It fails without a match.
func matches(t *testing.T, file, pattern string) [][]string {
	t.Helper()
	text, err := os.ReadFile(file)
	all := regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1)
	if len(all) == 0 {
		t.Fatalf("%s has no %s (error: %v)", file, pattern, err)
	}
	return all
}

// The safe sysctls are those of the newest supported kubelet. On an older kernel, one of them could be the client's.
func TestSafeSysctlsAreUpstreams(t *testing.T) {
	list := exec.Command("go", "-C", "../tools/kubernetes", "list", "-m", "-f", "{{.Dir}}", "k8s.io/kubernetes")
	list.Env = append(os.Environ(), "GOPROXY=off")
	out, _ := list.Output() // there is no directory after an error
	source := strings.TrimSpace(string(out))
	need.That(t, source != "", "the source of Kubernetes: run make kubernetes-source")

	oldest := version.MustParseGeneric(matches(t, "../docs/install/install.md", `Linux ([\d.]+) or later, Docker`)[0][1])
	var upstream []string
	for _, m := range matches(t, filepath.Join(source, "pkg/kubelet/sysctl/safe_sysctls.go"),
		`\bname:\s+"([^"]+)",([^}]*)}`) {
		upstream = append(upstream, m[1])
		if strings.TrimSpace(m[2]) == "" {
			continue
		}
		constant := regexp.MustCompile(`kernel:\s+utilkernel\.(\w+),`).FindStringSubmatch(m[2])
		if constant == nil {
			t.Fatalf("%s has a condition that this test does not know: %s", m[1], m[2])
		}
		kernel := matches(t, filepath.Join(source, "pkg/util/kernel/constants.go"), `\b`+constant[1]+` = "(.+)"`)[0][1]
		if oldest.LessThan(version.MustParseGeneric(kernel)) {
			t.Errorf("%s is safe only from Linux %s on, but clients can have %s: constrain its jobs", m[1], kernel, oldest)
		}
	}
	if diff := cmp.Diff(slices.Sorted(slices.Values(upstream)), slices.Sorted(slices.Values(safeSysctls))); diff != "" {
		t.Errorf("safeSysctls differs from the kubelet's list:\n%s", diff)
	}
}
