package logread

import (
	"bufio"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/lognotice"
)

// The log has any data in both its files, and then a sound record. The newer data is repeated, for long lines.
func FuzzRead(f *testing.F) {
	const (
		docker = `{"log":"a\u00e4\n","stream":"stdout","time":"2026-01-01T00:00:00.5Z"}` + "\n"
		cri    = "2026-01-01T00:00:00Z stderr P a\n2026-01-01T01:00:00+01:00 stdout F b\n"
	)
	f.Add(docker+cri, docker, uint16(2), "text", uint16(3))
	f.Add(docker[:20], docker[:30]+docker, uint16(1), dockerStart, uint16(100))
	f.Add("\x00\x00"+cri, "\x00", uint16(40000), "\x00\n", uint16(1))
	f.Add(cri[:25], strings.Repeat("x", 32), uint16(40000), "", uint16(0))
	f.Fuzz(func(t *testing.T, older, newer string, times uint16, text string, n uint16) {
		if strings.ContainsAny(newer, "{\n") {
			times %= 8 // more records only take time
		}
		newer = strings.Repeat(newer, min(int(times), 2<<20/(len(newer)+1)))
		text = strings.ToValidUTF8(text[:min(len(text), 32<<10)], "") + "\n"
		if line, _, _ := readLine(bufio.NewReaderSize(strings.NewReader(newer), 32<<10)); len(line) > 1<<20+32<<10 {
			t.Fatalf("a line takes %d bytes of memory", len(line))
		}
		c := newContainer(t, t.TempDir())
		c.append(older)
		c.rotate()
		c.append(newer + "\n" + c.encode("stdout", text))

		whole := c.read(all)
		if !strings.HasSuffix(whole, text) {
			t.Fatalf("damage hides a later record: got %.1000q", whole)
		}
		// A notice needs a record after it, which has at least 19 bytes.
		if most := 6*(len(older)+len(newer)) + len(text) + 2*len(lognotice.Damaged); len(whole) > most {
			t.Fatalf("got %d bytes, want at most %d", len(whole), most)
		}
		if got := c.read(tail(1)); got != text {
			t.Fatalf("the last record is %q, want %q", got, text)
		}
		if got := c.read(tail(int64(n))); !strings.HasSuffix(whole, got) {
			t.Fatalf("the last %d records are %.1000q, of %.1000q", n, got, whole)
		}
		if got := c.read(corev1.PodLogOptions{LimitBytes: new(int64(n))}); got != whole[:min(len(whole), int(n))] {
			t.Fatalf("the first %d bytes are %.1000q, of %.1000q", n, got, whole)
		}
	})
}
