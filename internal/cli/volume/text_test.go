package volume

import (
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/podtext"
)

// The leader's messages can quote a claim, a pod, or the name of a file.
func TestMessagesPrintNoRawText(t *testing.T) {
	m := &volumeapi.Message{Claim: &volumeapi.Claim{}, Step: &volumeapi.Step{}, Done: &volumeapi.Result{}}
	podtext.All(m, podtext.Control, func(path string) {
		var out strings.Builder
		var d display
		d.open(&out)
		d.show(*m)
		d.summary("Exported", *m.Done)
		printStep(&out, 1, m.Step)
		if err := printClaims(&out, []volumeapi.Claim{*m.Claim}); err != nil || podtext.Raw(out.String()) {
			t.Errorf("%s: %q, %v", path, out.String(), err)
		}
	})
}
