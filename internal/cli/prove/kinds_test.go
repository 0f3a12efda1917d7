package prove

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// builders has the probe for each function that makes a kind of job. Those without a probe only make dry runs of an
// ordinary batch job, or a part of a job.
var builders = map[string]string{
	"translate.newJob":        "",
	"translate.newSideJob":    "",
	"translate.upkeepBuilder": "",
	"room.jobOn":              "",
	"room.try":                "",
	"doctor.dryRunJob":        "",

	"translate.build":           "crash loop",
	"translate.newEphemeralJob": "debug container",
	"feasible.outline":          "dry run",
	"translate.GrowthJob":       "helper jobs",
	"autoscale.keeperJob":       "helper jobs",
	"autoscale.guardJob":        "helper jobs",
	"room.job":                  "helper jobs",
	"accelerator.job":           "helper jobs",
}

var (
	functionName = regexp.MustCompile(`^(?:\([^)]*\) )?(\w+)`)
	// makesJob matches a function that builds a job from nothing, or from a builder of another kind.
	makesJob = regexp.MustCompile(`&api\.Job\{|api\.New\w+Job\(|\tb\.new(Side)?Job\(|:= jobOn\(|` +
		`(?s:\) \*api\.Job \{\n.*job := (translate\.Growth|keeper)Job\()`)
)

func TestEachKindOfJobIsSubmitted(t *testing.T) {
	found := map[string]bool{}
	for _, top := range []string{"translate", "nomadprovider", "internal/cluster", "internal/cli/install"} {
		err := filepath.WalkDir("../../../"+top, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || filepath.Ext(path) != ".go" || strings.Contains(path, "test/") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			source, err := os.ReadFile(path)
			for _, text := range strings.Split(string(source), "\nfunc ")[1:] {
				if makesJob.MatchString(text) {
					found[filepath.Base(filepath.Dir(path))+"."+functionName.FindStringSubmatch(text)[1]] = true
				}
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	for name := range found {
		if _, known := builders[name]; !known {
			t.Errorf("%s makes a job: submit it in probeHelperJobs, and add it to this test", name)
		}
	}
	for name, probe := range builders {
		if !found[name] || probe != "" && checkNames([]string{probe}) != nil {
			t.Errorf("the function %s or the probe %q does not exist", name, probe)
		}
	}
}
