package main

import (
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// The states of a spec.
const (
	passed  = "passed"
	failed  = "failed"
	skipped = "skipped"
)

// result is the result of one spec.
type result struct {
	Spec    string  `json:"spec"`
	State   string  `json:"state"`
	Seconds float64 `json:"seconds"`
	// Failure is the beginning of the error message on one line, or the reason why the spec was skipped.
	Failure string `json:"failure,omitempty"`
}

// suiteRun has the results of one run of the suite.
type suiteRun struct {
	Started  time.Time `json:"started"`
	Seconds  float64   `json:"seconds"`
	Command  string    `json:"command"`
	Software software  `json:"software"`
	Results  []result  `json:"results"`
}

// results are the saved suite results of one node, by a name such as "sig-node" ([selection.keepAs]).
type results map[string]*suiteRun

func (s *suiteRun) count(state string) int {
	n := 0
	for _, r := range s.Results {
		if r.State == state {
			n++
		}
	}
	return n
}

func (s *suiteRun) summary() string {
	return fmt.Sprintf("%d passed, %d failed", s.count(passed), s.count(failed))
}

// all returns the results of all runs, by spec.
func (r results) all() map[string]result {
	out := map[string]result{}
	for _, s := range r {
		for _, one := range s.Results {
			out[one.Spec] = one
		}
	}
	return out
}

// junitReport is the report that ginkgo writes.
type junitReport struct {
	Suites []struct {
		Cases []junitCase `xml:"testcase"`
	} `xml:"testsuite"`
}

type junitCase struct {
	Name    string        `xml:"name,attr"`
	Status  string        `xml:"status,attr"`
	Time    float64       `xml:"time,attr"`
	Failure *junitMessage `xml:"failure"`
	Error   *junitMessage `xml:"error"`
	Skipped *junitMessage `xml:"skipped"`
}

type junitMessage struct {
	Message string `xml:"message,attr"`
	Text    string `xml:",chardata"`
}

// specLabels matches the list of labels that ginkgo appends to the name of a spec.
var specLabels = regexp.MustCompile(` \[[^][]*, [^][]*\]$`)

// readJUnit returns the results of the selected specs, sorted by name. It returns an error if a step outside the specs
// failed, such as the suite's setup, because the results are then invalid.
func readJUnit(data []byte) ([]result, error) {
	var report junitReport
	if err := xml.Unmarshal(data, &report); err != nil {
		return nil, fmt.Errorf("read JUnit report: %w", err)
	}
	var out []result
	for _, suite := range report.Suites {
		for _, c := range suite.Cases {
			r := c.result()
			spec, isSpec := strings.CutPrefix(c.Name, "[It] ")
			if !isSpec {
				if r.State == failed {
					return nil, fmt.Errorf("%s failed: %s", c.Name, r.Failure)
				}
				continue
			}
			if why := whyLeftOut(spec); r.State == "" && why != "" {
				r.State, r.Failure = skipped, why
			} else if r.State == "" {
				continue
			}
			r.Spec = specLabels.ReplaceAllString(spec, "")
			out = append(out, r)
		}
	}
	slices.SortFunc(out, func(a, b result) int { return strings.Compare(a.Spec, b.Spec) })
	return out, nil
}

// result returns the result without the name of the spec. The state is empty if the spec was not selected.
func (c junitCase) result() result {
	r := result{Seconds: float64(int(c.Time*10+0.5)) / 10}
	switch {
	case c.Failure != nil:
		r.State, r.Failure = failed, oneLine(c.Failure.Message)
	case c.Error != nil:
		r.State, r.Failure = failed, oneLine(c.Error.Message)
	case c.Skipped != nil:
		// Report only specs that skipped themselves. They give a reason, unlike specs that were not selected.
		if why, ok := strings.CutPrefix(c.Skipped.Message, "skipped - "); ok {
			r.State, r.Failure = skipped, oneLine(why)
		}
	case c.Status == "passed":
		r.State = passed
	}
	return r
}

// maxFailure is the maximum length of [result.Failure] in characters.
const maxFailure = 240

// goType matches the type and memory address that gomega writes before a value.
var goType = regexp.MustCompile(`<\*?[\w.]+( \| 0x[0-9a-f]+)?>: ?`)

// longWord matches a word that would take up most of the line, for example a regular expression of an address.
var longWord = regexp.MustCompile(`(\S{40})\S{40,}`)

// oneLine returns the beginning of a message, without line breaks, Go types and long words.
func oneLine(message string) string {
	words := longWord.ReplaceAllString(goType.ReplaceAllString(message, ""), "$1...")
	text := []rune(strings.Join(strings.Fields(words), " "))
	if len(text) > maxFailure {
		return string(text[:maxFailure]) + "..."
	}
	return string(text)
}

func resultsFile(root, node string) string {
	return filepath.Join(root, "test", "conformance", "results", node+".json")
}

// loadResults reads a node's results from test/conformance/results. Without a file, it returns empty results and no
// error.
func loadResults(root, node string) (results, error) {
	r := results{}
	data, err := os.ReadFile(resultsFile(root, node))
	if errors.Is(err, os.ErrNotExist) {
		return r, nil
	}
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(data, &r); err != nil {
		return nil, fmt.Errorf("results of the node %q: %w", node, err)
	}
	return r, nil
}

// keep saves s in the node's file in test/conformance/results. It replaces earlier results of the same name.
func keep(root, node, name string, s *suiteRun) error {
	all, err := loadResults(root, node)
	if err != nil {
		return err
	}
	all[name] = s
	return writeJSON(resultsFile(root, node), all)
}

func writeJSON(file string, v any) error {
	data, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	return os.WriteFile(file, append(data, '\n'), 0o644)
}
