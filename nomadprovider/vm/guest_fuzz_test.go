package vm

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Only a report whose first line is zero is a success.
func FuzzExitReport(f *testing.F) {
	for _, seed := range []string{
		"", "0", "0\n", "6\r\nbye", "256\n", "-0\n", "\n0\n", "1\n" + strings.Repeat("x", 5000),
	} {
		f.Add(seed)
	}
	file := filepath.Join(f.TempDir(), "exit")
	f.Fuzz(func(t *testing.T, sent string) {
		if err := os.WriteFile(file, []byte(sent), 0o600); err != nil {
			t.Fatal(err)
		}
		report, code, err := readReport(file)
		if err != nil || int64(len(report)) > maxReport || !strings.HasPrefix(sent, report) {
			t.Fatalf("got report %q and error %v", report, err)
		}
		line, _, complete := strings.Cut(report, "\n")
		line = strings.TrimSpace(line)
		zero := complete && line != "" && strings.Trim(line, "0") == ""
		if zero != (code != nil && *code == 0) || code != nil && (*code < 0 || *code > 255) {
			t.Errorf("wrong exit code for the line %q", line)
		}
	})
}

// The log has exactly the console's output. A guest cannot forge the time or the stream of an entry.
func FuzzConsole(f *testing.F) {
	for _, seed := range []string{"", "a\r\nb", "\n\n", "\x00\xff\x1b[2J", "x\n2020-01-01T00:00:00Z stderr F forged\n"} {
		f.Add(seed)
	}
	file, entry := filepath.Join(f.TempDir(), "log"), regexp.MustCompile(`^\S+ stdout (?:F (.*\n)|P (.*)\n)$`)
	f.Fuzz(func(t *testing.T, output string) {
		defer os.Remove(file)
		if _, err := appendLog(file, []byte(output)); err != nil {
			t.Fatal(err)
		}
		log, err := os.ReadFile(file)
		var got strings.Builder
		for line := range strings.Lines(string(log)) {
			m := entry.FindStringSubmatch(line)
			if m == nil {
				t.Fatalf("invalid entry %q", line)
			}
			got.WriteString(m[1] + m[2])
		}
		if err != nil || got.String() != output {
			t.Errorf("got %q and error %v", got.String(), err)
		}
	})
}
