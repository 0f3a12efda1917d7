package dev

import (
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/guide"
)

// otherManifests runs the page's check again while the cluster is up.
const otherManifests = `
use() { rm manifests/*; cp "$TESTDATA/$1" manifests; }
use no-job.yaml; bash check.sh
use stuck.yaml; TIMEOUT=1s bash check.sh || echo "the check has failed"
`

// testCIPage runs the scripts of docs/start/ci.md with examples/hello as the manifests. Their agent keeps running.
func testCIPage(s *shell, offline func(string) string) {
	page := guide.Read(s.t, "docs/start/ci.md")
	page.Files["own-agent.sh"] = offline(strings.ReplaceAll(page.Files["own-agent.sh"], "sudo ", "")) + otherManifests
	page.Save(s.t, s.dir)
	out := s.run("TESTDATA=" + root + "/test/dev/testdata bash own-agent.sh")
	must(s.t, page.Steps[0].Check(out))
	for _, want := range []string{
		"pod/once condition met", "roll out complete", "condition on pods/stuck", "Pending", "the check has failed",
		"Stopped all components",
	} {
		if !strings.Contains(out, want) {
			s.t.Errorf("the output lacks %q:\n%s", want, out)
		}
	}
}
