// Package guide follows the README and the pages of docs/start, as a reader does. It reads their fenced blocks:
//
//   - A block whose first line is a comment with a file name, such as "# vm.yaml", is that file.
//   - In a block of the language console, "$ " begins a command. The lines after the command are its output.
package guide

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// A Page has what a reader saves and types.
type Page struct {
	// Files maps names to contents.
	Files map[string]string
	Steps []Step
}

// A Step is a command, and the output that the page prints for it.
type Step struct{ Command, Output string }

var (
	block    = regexp.MustCompile("(?ms)^```(\\w+)\n(.*?)^```$")
	fileName = regexp.MustCompile(`^# (\S+\.\w+)\n`)
	step     = regexp.MustCompile(`(?m)^\$ ((?:.*\\\n)*.*)\n((?:[^$\n].*\n|\n)*)`)
)

// Read reads a page by its path in the repository.
func Read(tb testing.TB, path string) Page {
	tb.Helper()
	text, err := os.ReadFile(filepath.Join(testbed.Root, path))
	testbed.Must(tb, err)
	page := Page{Files: map[string]string{}}
	for _, b := range block.FindAllStringSubmatch(string(text), -1) {
		language, content := b[1], b[2]
		if name := fileName.FindStringSubmatch(content); name != nil {
			page.Files[name[1]] = content
		} else if language == "console" {
			for _, s := range step.FindAllStringSubmatch(content, -1) {
				page.Steps = append(page.Steps, Step{s[1], s[2]})
			}
		}
	}
	if len(page.Steps) == 0 {
		tb.Fatalf("%s has no commands", path)
	}
	return page
}

// Save writes the files of the page into a directory.
func (p Page) Save(tb testing.TB, dir string) {
	tb.Helper()
	for name, content := range p.Files {
		path := filepath.Join(dir, name)
		testbed.Must(tb, os.MkdirAll(filepath.Dir(path), 0o755))
		testbed.Must(tb, os.WriteFile(path, []byte(content), 0o644))
	}
}
