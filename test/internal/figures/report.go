package figures

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Row is one benchmark result: a measured value with its baseline and goal.
type Row struct {
	Figure   string `json:"figure"`
	Measured string `json:"measured"`
	// Baseline is the reference value to compare the measured value with.
	Baseline string `json:"beside,omitempty"`
	Goal     string `json:"goal,omitempty"`
	// Met reports whether the goal was met. It is nil if there is no goal.
	Met *bool `json:"met,omitempty"`
}

// Report collects the results of a set of benchmarks.
type Report struct {
	Begin   time.Time      `json:"begin"`
	End     time.Time      `json:"end"`
	Before  string         `json:"machineBefore"`
	After   string         `json:"machineAfter"`
	Rows    []Row          `json:"rows"`
	Details map[string]any `json:"details"`

	strict bool
}

// New returns an empty report, and records the start time and the machine's load. If strict is true, a benchmark
// that misses a goal fails.
func New(strict bool) *Report {
	return &Report{Begin: time.Now(), Before: machine(), Details: map[string]any{}, strict: strict}
}

// Add adds a benchmark result that has no goal.
func (r *Report) Add(figure, measured, baseline string) {
	r.add(Row{Figure: figure, Measured: measured, Baseline: baseline})
}

// Goal adds a benchmark result that has a goal. If met is false and the report is strict (see [New]), Goal fails the
// benchmark.
func (r *Report) Goal(b testing.TB, figure, measured, baseline, goal string, met bool) {
	b.Helper()
	r.add(Row{Figure: figure, Measured: measured, Baseline: baseline, Goal: goal, Met: &met})
	if !met && r.strict {
		b.Errorf("%s: %s, the goal is %s", figure, measured, goal)
	}
}

// add appends a result and prints it immediately, so that it is not lost if a benchmark fails later.
func (r *Report) add(x Row) {
	line := x.Figure + ": " + x.Measured
	if x.Baseline != "" {
		line += " (" + x.Baseline + ")"
	}
	fmt.Println(line)
	r.Rows = append(r.Rows, x)
}

// Detail stores additional data under a name. It appears only in the JSON form of the report.
func (r *Report) Detail(name string, v any) { r.Details[name] = v }

// Write records the end time. It prints the table to standard output, and writes the JSON file at path. It creates
// the file's directory.
func (r *Report) Write(path string) error {
	r.End, r.After = time.Now(), machine()
	fmt.Print("\n", r.markdown(), "\n")
	data, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, append(data, '\n'), 0o644)
}

func (r *Report) markdown() string {
	cells := [][]string{{"Figure", "Measured", "Baseline", "Goal", "Met"}}
	for _, x := range r.Rows {
		cells = append(cells, []string{x.Figure, x.Measured, x.Baseline, x.Goal, x.met()})
	}
	width := make([]int, 5)
	for _, line := range cells {
		for i, c := range line {
			width[i] = max(width[i], len([]rune(c)))
		}
	}
	var b strings.Builder
	fmt.Fprintf(&b, "Before: %s. After: %s. Duration: %.0f s.\n\n", r.Before, r.After, r.End.Sub(r.Begin).Seconds())
	for n, line := range cells {
		for i, c := range line {
			fmt.Fprintf(&b, "| %-*s ", width[i], c)
		}
		b.WriteString("|\n")
		if n == 0 {
			for i := range line {
				b.WriteString("|" + strings.Repeat("-", width[i]+2))
			}
			b.WriteString("|\n")
		}
	}
	return b.String()
}

func (x Row) met() string {
	switch {
	case x.Met != nil && *x.Met:
		return "yes"
	case x.Met != nil:
		return "no"
	}
	return ""
}

// machine describes the machine and its load.
func machine() string {
	var load string
	if data, err := os.ReadFile("/proc/loadavg"); err == nil {
		load = strings.Join(strings.Fields(string(data))[:3], " ")
	}
	var info unix.Sysinfo_t
	mem := 0.0
	if unix.Sysinfo(&info) == nil {
		mem = float64(info.Totalram) * float64(info.Unit) / (1 << 30)
	}
	return fmt.Sprintf("%d cores, %.0f GiB, load average %s", runtime.NumCPU(), mem, load)
}
