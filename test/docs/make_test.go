package docs

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// inRoot returns the output of a script that runs in the root of the repository, without the variables of a make.
func inRoot(t *testing.T, script string) string {
	t.Helper()
	cmd := exec.Command("sh", "-ec", "unset MAKEFLAGS MAKELEVEL AREA TEST_FILES; "+script)
	cmd.Dir, cmd.Stderr = "../..", t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v", script, err)
	}
	return string(out)
}

// Each test is in a lane that a target runs, and each target is in CI or in tools/test/outside.txt.
func TestNoTestIsForgotten(t *testing.T) {
	covered := strings.Fields(inRoot(t, "make --silent list-lanes; tools/test/outside.sh list"))
	// These only consist of other targets, or are a part of one.
	covered = append(covered, "test-rest", "test-unit", "test-e2e", "test-install", "test-outside", "upgrade-from",
		"container-image", "install-demo", "default")
	makefiles := inRoot(t, "cat Makefile tools/make/*.mk")
	for _, m := range regexp.MustCompile(`(?m)^(test-[\w-]+):`).FindAllStringSubmatch(makefiles, -1) {
		if !slices.Contains(covered, m[1]) {
			t.Errorf("make %s is neither in CI nor in tools/test/outside.txt", m[1])
		}
	}
	lanes := regexp.MustCompile(`(?m)^//test:lane (.*)\n(func Test|package )?`)
	unknown := func(lane string) bool { return !slices.Contains(covered, lane) }
	files, _ := filepath.Glob("../*/*_test.go")
	for _, file := range files {
		for _, m := range lanes.FindAllStringSubmatch(read(t, file), -1) {
			if slices.ContainsFunc(strings.Fields(m[1]), unknown) || m[2] == "" {
				t.Errorf("%s: %q must name targets of make, directly above a test or the package clause", file, m[1])
			}
		}
	}
}

func TestNoTestRunsTwice(t *testing.T) {
	lanes := append(strings.Fields(inRoot(t, "make --silent list-lanes")), "default")
	if sorted := slices.Sorted(slices.Values(lanes)); len(slices.Compact(sorted)) != len(lanes) {
		t.Errorf("a part is in two plans: %v", lanes)
	}
	outside := func(lane string) bool { return !slices.Contains(lanes, lane) }
	for line := range strings.Lines(inRoot(t, "grep -n '^//test:lane' test/*/*_test.go")) {
		if len(slices.DeleteFunc(strings.Fields(line), outside)) > 1 {
			t.Errorf("two of these lanes are in a plan: %s", line)
		}
	}
}

func TestAreas(t *testing.T) {
	selected := func(area string) []string {
		pattern := inRoot(t, "AREA="+area+" tools/test/lane.sh test/e2e 'default e2e-heavy e2e-storage' echo {}")
		return regexp.MustCompile(`\w+`).FindAllString(pattern, -1)
	}
	if vm := selected("vm"); !slices.Contains(vm, "TestStorageVMMoves") || slices.Contains(vm, "TestRollout") {
		t.Errorf("the area vm has %v", vm)
	}
	var inAreas []string
	for area := range strings.FieldsSeq(inRoot(t, "tools/test/area.sh list")) {
		inAreas = append(inAreas, selected(area)...)
	}
	for _, name := range selected("") {
		if !slices.Contains(inAreas, name) {
			t.Errorf("%s is in no area", name)
		}
	}
	if out := inRoot(t, "! make help AREA=vms 2>&1"); !strings.Contains(out, "use one of pods vm") {
		t.Errorf("an unknown area gives %q", out)
	}
}

func TestOnlyChangedFiles(t *testing.T) {
	const lane = "TEST_FILES='test/e2e/start_test.go test/dev/a_test.go' tools/test/lane.sh test/e2e "
	if got := inRoot(t, lane+"default echo {}"); !strings.Contains(got, "TestReachDuringPostStart") || strings.Contains(got, "TestRollout") {
		t.Errorf("got the pattern %s", got)
	}
	if got := inRoot(t, lane+"e2e-storage echo {}"); got != "" {
		t.Errorf("a lane without such tests runs %s", got)
	}
}

func TestBudget(t *testing.T) {
	for part := range strings.FieldsSeq(inRoot(t, "make --silent list-lanes LONG_STAGE=")) {
		report := func(took string) string {
			return inRoot(t, "echo ' 9:00 ok "+part+" took "+took+", with 0% idle' | tools/test/budget.sh /dev/stdin")
		}
		if quick, slow := report(" 2:20"), report("90:00"); quick != "" || !strings.HasPrefix(slow, "SLOW: "+part+" took 90 ") {
			t.Errorf("tools/test/budget.txt needs a line for %s: got %q and %q", part, quick, slow)
		}
	}
}

func TestHelpIsShort(t *testing.T) {
	if out := inRoot(t, "make help"); strings.Count(out, "  make ") > 12 || !strings.Contains(out, "make help-all") {
		t.Errorf("want at most 12 targets, and the way to the others:\n%s", out)
	}
	all, page := inRoot(t, "make help-all"), read(t, "../../CONTRIBUTING.md")
	for target := range strings.FieldsSeq(inRoot(t, "tools/test/outside.sh list")) {
		if !strings.Contains(all, "make "+target+" ") || !strings.Contains(page, "| `make "+target+"` |") {
			t.Errorf("make help-all or the table in CONTRIBUTING.md lacks %s", target)
		}
	}
}
