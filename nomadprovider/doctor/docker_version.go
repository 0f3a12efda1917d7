package doctor

import (
	utilversion "k8s.io/apimachinery/pkg/util/version"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
)

// dockerVersion warns of a Docker that cannot pull all images.
func dockerVersion(r *report.Report, where, found string) {
	if v, err := utilversion.ParseGeneric(found); err == nil && v.Major() < 23 {
		r.Add(report.Check{Where: where, What: "Docker version", Result: report.Warn, Found: found,
			Breaks: `images with zstd layers fail with "invalid tar header"`,
			Remedy: "upgrade Docker to 23 or later, or use images with gzip layers"})
	}
}
