package diskunpack

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskformat"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/wayout"
)

// look is a writer that calls a function.
type look func()

func (f look) Write(p []byte) (int, error) { f(); return len(p), nil }

// A shell takes the place of qemu-img, which cannot be made to wait. The tests of vmimage run the real one.
func TestConverterIsConfined(t *testing.T) {
	need.Root(t)
	c := Conversion{Format: diskformat.VMDK, Disk: 64 << 20}
	for _, f := range []**os.File{&c.From, &c.To} {
		var err error
		if *f, err = os.CreateTemp(t.TempDir(), ""); err != nil {
			t.Fatal(err)
		}
		defer (*f).Close()
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	err := c.qemuImg(ctx, look(func() { checkConfinement(t, c.From); cancel() }),
		"/bin/sh", "-c", "echo; while :; do :; done")
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

func checkConfinement(t *testing.T, input *os.File) {
	want, _ := input.Stat()
	roots, _ := filepath.Glob("/proc/[0-9]*")
	proc := ""
	for _, p := range roots {
		if info, err := os.Stat(p + "/root" + inFile); err == nil && os.SameFile(info, want) {
			proc = p
		}
	}
	read := func(name string) string { data, _ := os.ReadFile(proc + "/" + name); return string(data) }
	got := strings.Join(strings.Fields(read("status")+read("limits")+"score "+read("oom_score_adj")), " ")
	for _, want := range []string{
		fmt.Sprint("Uid: ", converter), "CapPrm: 0000000000000000", "NoNewPrivs: 1", "TracerPid: 0", "score 1000",
		"Max cpu time 3600 3600", fmt.Sprint("Max file size ", 136<<20), fmt.Sprint("Max data size ", 256<<20),
	} {
		if !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	if devices := strings.Count(read("net/dev"), "eth"); devices > 0 || strings.Count(read("net/route"), "\n") > 1 {
		t.Errorf("got a network: %s", read("net/dev"))
	}
	for _, path := range []string{"/etc/passwd", "/proc", "/tmp", "/var"} {
		if _, err := os.Stat(proc + "/root" + path); err == nil {
			t.Errorf("the program sees %s", path)
		}
	}
	wayout.Check(t, proc)
	for line := range strings.Lines(read("mounts")) {
		if f := strings.Fields(line); strings.HasPrefix(f[3], "rw") != (f[1] == outFile) {
			t.Errorf("got mount %s", line)
		}
	}
}

func TestPercentages(t *testing.T) {
	var got []int
	for _, text := range []string{"    (0.00/100%)\r", "    (1.01/100%)\r    (52.50/100%)\r", "\n", "(9999.0/100%)"} {
		fmt.Fprint(percentages(func(n int) { got = append(got, n) }), text)
	}
	if fmt.Sprint(got) != "[0 52]" {
		t.Errorf("got %v", got)
	}
}
