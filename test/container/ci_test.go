package container

import (
	"regexp"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/devimage"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/guide"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// TestWorkflow runs the commands of the workflow in docs/start/ci.md, except go install, which TestGoInstall covers.
func TestWorkflow(t *testing.T) {
	u, page := newUser(t), guide.Read(t, "docs/start/ci.md")
	page.Save(t, u.home)
	u.run("cp -r release/examples/hello manifests")
	var out string
	for _, m := range regexp.MustCompile(` run: (.*)`).FindAllStringSubmatch(page.Files[".github/workflows/nomad.yaml"], -1) {
		if !strings.Contains(m[1], "go install") {
			out += u.run(strings.Replace(m[1], "--container", "--container"+devimage.Flags, 1)) + "\n"
		}
	}
	testbed.Must(t, page.Steps[0].Check(out))
	u.prints(leftovers+"; ls .dev/logs/nomad.log", "^.dev/logs/nomad.log$")
}
