package doctor

import (
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
)

func TestDockerWithoutZstd(t *testing.T) {
	for version, want := range map[string]int{"19.03.15": 1, "20.10.24+dfsg1": 1, "23.0.0": 0, "26.1.5+dfsg1": 0, "": 0} {
		var r report.Report
		if dockerVersion(&r, "client", version); r.Count(report.Warn) != want {
			t.Errorf("Docker %q: got %v, want %d warnings", version, r.Checks, want)
		}
	}
}
