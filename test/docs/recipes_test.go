package docs

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/manual"
)

// demoPages are only for the development cluster, which has the Node nomad and uses Nomad's namespace default.
var demoPages = []string{
	"README.md", "docs/dev/cluster.md", "docs/dev/container.md",
	"docs/dev/agent.md", "examples/burst-native/README.md",
}

// ownJobsPage is about the user's own jobs, which are in Nomad's namespace default.
const ownJobsPage = "examples/jobs-to-pods/README.md"

var (
	poolNode = regexp.MustCompile(`(?i)((node_?name|hostname)"?(!?=+|: *)["']?|nodes?/|` +
		`kubectl .*\b(nodes?|drain|cordon|uncordon) +(-\S+ +)*)nomad([^-\w]|$)`)
	defaultNamespace = regexp.MustCompile(
		`namespace "default"|(\s-namespace[ =]|NOMAD_NAMESPACE=|[?&]namespace=)"?default\b`)
	// A job file names its own namespace, so "job run" needs none.
	namespaced = regexp.MustCompile(
		`(kubectl )?\bnomad (job run|(?:job|alloc|var|volume|eval|deployment) \w+|status|stop)([^|;&]*)`)
)

// unfit says why a line does not work on what install leaves. Within a sentence, a command without arguments is a name.
func unfit(line string, inline bool) string {
	if poolNode.MatchString(line) {
		return "install creates no Node nomad: select the label nomad-kubelet.io/virtual-node"
	}
	lacksNamespace := func(m []string) bool {
		return m[1] == "" && m[2] != "job run" && !strings.Contains(m[3], "-namespace") && (m[3] != "" || !inline)
	}
	if defaultNamespace.MatchString(line) || slices.ContainsFunc(namespaced.FindAllStringSubmatch(line, -1), lacksNamespace) {
		return "install does not use Nomad's namespace default: name the namespace kubernetes"
	}
	return ""
}

func TestRecipesFitAnInstallation(t *testing.T) {
	for _, line := range []string{
		"kubectl get pods --field-selector spec.nodeName=nomad", "kubectl drain --force nomad", "kubectl wait node/nomad",
		"{self_node_name: nomad}", "kubernetes.io/hostname: nomad", `namespace "default" {`, "nomad job status",
		"nomad var list -namespace kubernetes | xargs nomad var purge", "nomad job stop -namespace=default JOB",
	} {
		if unfit(line, false) == "" {
			t.Errorf("the check misses %q", line)
		}
	}
	for _, s := range manual.Snippets(t, "../..") {
		for i, line := range strings.Split(s.Text, "\n") {
			if strings.Contains(s.Text, "export NOMAD_NAMESPACE=") || s.Page == ownJobsPage {
				line = namespaced.ReplaceAllString(line, "$0 -namespace")
			}
			if why := unfit(line, s.Inline); why != "" && !slices.Contains(demoPages, s.Page) {
				t.Errorf("%s:%d: %s\n%s", s.Page, s.Line+i, why, line)
			}
		}
	}
}
