// Package manual gives tests the commands and examples of the documentation.
package manual

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"
)

// Snippet is a block of code, or code within a line.
type Snippet struct {
	// Page is a path in the repository.
	Page   string
	Line   int
	Text   string
	Inline bool
}

var code = regexp.MustCompile("```.*\n((?s:.*?))```|\n\n((?: {4}.*\n)* {4}.*)|`([^`]+)`")

// Snippets returns the code of all pages for users. root is the directory of the repository.
func Snippets(t testing.TB, root string) (all []Snippet) {
	files := os.DirFS(root)
	for _, pattern := range []string{"README.md", "SECURITY.md", "docs/*.md", "docs/*/*.md", "examples/*/*.md"} {
		pages, _ := fs.Glob(files, pattern)
		if len(pages) == 0 {
			t.Fatalf("no page matches %s", pattern)
		}
		for _, page := range pages {
			data, err := fs.ReadFile(files, page)
			if err != nil {
				t.Fatal(err)
			}
			text := string(data)
			for _, m := range code.FindAllStringSubmatchIndex(text, -1) {
				start, end := max(m[2], m[4], m[6]), max(m[3], m[5], m[7])
				all = append(all, Snippet{page, 1 + strings.Count(text[:start], "\n"), text[start:end], m[6] >= 0})
			}
		}
	}
	return all
}
