package vm

import (
	"bufio"
	"bytes"
	"io"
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

// A response yields no more output than it has bytes, and no long error.
func FuzzGuestAgent(f *testing.F) {
	for _, seed := range []string{
		`{"return":{"exited":true,"exitcode":0,"out-data":"aGk="}}`, `{"return":{"exited":true,"signal":9}}`,
		`{"return":{"exited":true,"err-truncated":true}}`, "old\xff{\"return\":1}", `{"return":null}`, "{}",
		`{"error":{"desc":"` + strings.Repeat("x", 3000) + `"}}`,
		`{"return":{"exitcode":` + strings.Repeat("9", 3000) + `}}`,
	} {
		f.Add(seed + "\n")
	}
	f.Fuzz(func(t *testing.T, sent string) {
		if resync(io.Discard, bufio.NewReader(strings.NewReader(sent))) == nil {
			t.Error("an old response counts as the answer to a new request")
		}
		var s execStatus
		var out bytes.Buffer
		err := receive(bufio.NewReader(strings.NewReader(sent)), &s)
		if err == nil {
			_, err = s.writeResult(&out, &out)
		}
		if out.Len() > len(sent) || err != nil && len([]rune(err.Error())) > 2*maxGuestError {
			t.Errorf("got %d bytes of output, and error %v", out.Len(), err)
		}
	})
}

func TestEndlessResponse(t *testing.T) {
	zeros, err := os.Open("/dev/zero")
	if err != nil {
		t.Fatal(err)
	}
	defer zeros.Close()
	for _, result := range []any{new(int64), &execStatus{}} {
		err := receive(bufio.NewReader(io.LimitReader(zeros, 2*maxOutputResponse)), result)
		if err == nil || !strings.Contains(err.Error(), "longer than") {
			t.Errorf("%T: got error %v, want the limit", result, err)
		}
	}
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
