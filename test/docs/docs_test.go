// Package docs checks that the documentation matches the code.
package docs

import (
	"go/scanner"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func read(t *testing.T, path string) string {
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// literals returns all string literals of the product, without comments and tests.
func literals(t *testing.T) string {
	var all strings.Builder
	for _, dir := range []string{
		"translate", "cmd/*", "internal/*", "internal/*/*", "internal/*/*/*", "nomadprovider/*", "netbridge/*",
		"nomadprovider/*/internal/*",
	} {
		files, _ := filepath.Glob("../../" + dir + "/*.go")
		for _, file := range files {
			if strings.HasSuffix(file, "_test.go") {
				continue
			}
			var s scanner.Scanner
			source := []byte(read(t, file))
			s.Init(token.NewFileSet().AddFile(file, -1, len(source)), source, nil, 0)
			for _, kind, text := s.Scan(); kind != token.EOF; _, kind, text = s.Scan() {
				if kind == token.STRING {
					all.WriteString(text)
				}
			}
		}
	}
	return all.String()
}

// requireAll checks that each match of the pattern's group in a file occurs in a text.
func requireAll(t *testing.T, pattern, file, text, problem string) {
	matches := regexp.MustCompile(pattern).FindAllStringSubmatch(read(t, "../../"+file), -1)
	if len(matches) == 0 {
		t.Errorf("nothing in %s matches %s", file, pattern)
	}
	for _, m := range matches {
		if !strings.Contains(text, m[1]) {
			t.Errorf("%s: %q %s", file, m[1], problem)
		}
	}
}

func TestMessagesExist(t *testing.T) {
	code := literals(t)
	for _, page := range []string{"docs/operate/troubleshooting.md", "docs/design/probes.md"} {
		requireAll(t, "(?m)^[|] `(.+?)`", page, code, "is not in the code")
	}
}

func TestMetricsAreDocumented(t *testing.T) {
	const code, page = "nomadprovider/metrics/metrics.go", "docs/reference/metrics.md"
	requireAll(t, `= \w+\("(\w+)"`, code, read(t, "../../"+page), "is not documented")
	defined := read(t, "../../"+code) + read(t, "../../internal/cluster/autoscale/gauges.go")
	defined += read(t, "../../internal/base/expiry/gauges.go")
	requireAll(t, "(?m)^[|] `(?:nomad_kubelet_)?(\\w+_\\w+)", page, defined, "is not in the code")
}
